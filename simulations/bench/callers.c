/*
 * Calls a CNI plugin as a container runtime does, and prints how long each call took.
 *
 *     callers PROGRAM CONFIG AT_ONCE FIRST COUNT
 *
 * Makes COUNT calls, up to AT_ONCE of them concurrently. Each call reads the file CONFIG as its standard
 * input. The container IDs count up from bench-FIRST, and the interface names from ethFIRST, because the
 * containers may share a network namespace. The rest of the environment is inherited.
 *
 * The output is one duration in nanoseconds per line: first the total, and then each call in order of
 * completion, measured from before its process is spawned until it is reaped. The plugin's own output goes
 * to standard error. The exit status is 1 if any call failed.
 */

#define _GNU_SOURCE
#include <fcntl.h>
#include <spawn.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { AT_ONCE_MAX = 1024 };

extern char **environ;

static struct {
    pid_t pid;
    int64_t began_ns;
} running[AT_ONCE_MAX];

static int64_t now_ns(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000000000 + now.tv_nsec;
}

static int slot_of(pid_t pid)
{
    for (int slot = 0; slot < AT_ONCE_MAX; slot++)
        if (running[slot].pid == pid)
            return slot;
    abort();
}

int main(int argc, char **argv)
{
    if (argc != 6)
        return 2;
    char *program[] = {argv[1], NULL};
    int at_once = atoi(argv[3]), count = atoi(argv[5]), failed = 0;
    long container = atol(argv[4]);
    if (at_once < 1 || at_once > AT_ONCE_MAX || count < 1)
        return 2;

    posix_spawn_file_actions_t actions;
    posix_spawn_file_actions_init(&actions);
    posix_spawn_file_actions_addopen(&actions, STDIN_FILENO, argv[2], O_RDONLY, 0);
    posix_spawn_file_actions_adddup2(&actions, STDERR_FILENO, STDOUT_FILENO);

    int64_t *took_ns = calloc((size_t)count, sizeof *took_ns);
    int64_t began_ns = now_ns();
    for (int started = 0, ended = 0; ended < count;) {
        while (started < count && started - ended < at_once) {
            char id[32], interface[32];
            snprintf(id, sizeof id, "bench-%ld", container);
            snprintf(interface, sizeof interface, "eth%ld", container++);
            setenv("CNI_CONTAINERID", id, 1);
            setenv("CNI_IFNAME", interface, 1);
            int slot = slot_of(0);
            running[slot].began_ns = now_ns();
            if (posix_spawn(&running[slot].pid, argv[1], &actions, NULL, program, environ) != 0)
                return 2;
            started++;
        }
        int status;
        int slot = slot_of(wait(&status));
        took_ns[ended++] = now_ns() - running[slot].began_ns;
        running[slot].pid = 0;
        failed |= status != 0;
    }
    printf("%lld\n", (long long)(now_ns() - began_ns));
    for (int call = 0; call < count; call++)
        printf("%lld\n", (long long)took_ns[call]);
    return failed;
}
