/* `portmap` is always called in version 0.4.0, because nodes can have a release that knows no later one. */

#define _GNU_SOURCE /* memfd_create */

#include "portmap.h"

#include <errno.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "errors.h"

/* Whether a directory of $CNI_PATH has the program. */
static int find_program(char path[PATH_MAX])
{
    const char *rest = getenv("CNI_PATH");
    while (rest != NULL && *rest != '\0') {
        int size = (int)strcspn(rest, ":");
        if (size > 0 && snprintf(path, PATH_MAX, "%.*s/portmap", size, rest) < PATH_MAX &&
            access(path, X_OK) == 0)
            return 1;
        rest += size + (rest[size] == ':');
    }
    return 0;
}

/* 4 or 6 for an entry of `ips`, or 0 if it has no address. */
static int family_of(struct json ip)
{
    struct json address = json_member(ip, "address");
    if (address.at == NULL)
        return 0;
    return memchr(address.at, ':', address.size) == NULL ? 4 : 6;
}

/*
 * `portmap` masquerades all clients in the prefix of the pod's address.  Only the pod itself needs that,
 * because replies to other pods pass through the host.
 */
enum hairpin { POD_ONLY, WHOLE_SUBNET };

/* Writes the configuration with further members, which override earlier ones; whether all was written. */
static int write_input(int fd, struct json network, struct json ips, int other_family, enum hairpin hairpin)
{
    const char *comma = "";
    int failed = dprintf(fd,
                         "%.*s,\"type\":\"portmap\",\"cniVersion\":\"0.4.0\","
                         "\"prevResult\":{\"cniVersion\":\"0.4.0\",\"ips\":[",
                         (int)json_unclosed(network), network.at) < 0;
    for (struct json ip = {0}; (ip = json_next(ips, ip)).at != NULL;) {
        struct json address = json_member(ip, "address");
        int family = family_of(ip);
        if (family == 0 || family == other_family)
            continue;
        const char *slash = memchr(address.at, '/', address.size), *length = "";
        if (hairpin == POD_ONLY && slash != NULL) {
            address.size = (size_t)(slash - address.at);
            length = family == 4 ? "/32\"" : "/128\"";
        }
        failed |= dprintf(fd, "%s{\"version\":\"%d\",\"address\":%.*s%s}", comma, family, (int)address.size,
                          address.at, length) < 0;
        comma = ",";
    }
    return !failed && dprintf(fd, "]}}") > 0 && lseek(fd, 0, SEEK_SET) == 0;
}

/* Replaces the variables of this call, which may be a GC; whether that worked. */
static int name_container(const char *container)
{
    /* `portmap` needs the name of an interface, and does not use it. */
    return setenv("CNI_CONTAINERID", container, 1) == 0 && setenv("CNI_IFNAME", "eth0", 1) == 0 &&
           unsetenv("CNI_NETNS") == 0 && unsetenv("CNI_ARGS") == 0;
}

/* Whether the program has run and succeeded.  `container` is NULL for that of this call. */
static int run(char *path, enum verb verb, const char *container, int input, int output)
{
    int status;
    signal(SIGCHLD, SIG_DFL); /* if the runtime ignores it, there is no status */
    pid_t child = fork();
    if (child == 0) {
        /* If the runtime kills this program and calls DEL, no rules must be added after that. */
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        signal(SIGPIPE, SIG_DFL);
        if ((verb != DEL || setenv("CNI_COMMAND", "DEL", 1) == 0) &&
            (container == NULL || name_container(container)) && dup2(input, STDIN_FILENO) >= 0 &&
            dup2(output, STDOUT_FILENO) >= 0)
            execv(path, (char *[]){path, NULL});
        dprintf(output, "%s", strerror(errno));
        _exit(EXIT_FAILURE);
    }
    return child > 0 && waitpid(child, &status, 0) == child && status == 0;
}

/* The message in the output of a program that has failed, or else the output itself. */
static const char *message_in(int output)
{
    static char text[4096], message[sizeof text];
    ssize_t size = pread(output, text, sizeof text - 1, 0);
    text[size < 0 ? 0 : size] = '\0';
    int is_json = json_string(json_member((struct json){text, strlen(text)}, "msg"), message, sizeof message);
    return is_json > 0 ? message : text;
}

/* Calls the program without the addresses of `other_family`, unless that is 0; the exit status. */
static int call(char *path, enum verb verb, struct json network, struct json ips, int other_family,
                enum hairpin hairpin)
{
    char needless[sizeof "could not check ipv4 dnat"];
    int input = memfd_create("input", MFD_CLOEXEC), output = memfd_create("output", MFD_CLOEXEC);
    int status = EXIT_SUCCESS;
    snprintf(needless, sizeof needless, "could not check ipv%c dnat", '0' + other_family);
    if (input < 0 || output < 0 || !write_input(input, network, ips, other_family, hairpin))
        status = fail(TRY_LATER, "try again", "cannot write the input of portmap: %s", strerror(errno));
    else if (!run(path, verb, NULL, input, output) && strstr(message_in(output), needless) == NULL)
        status = fail(NOT_CONNECTED, "check the pod's host ports, and iptables or nftables on the node",
                      "%s has failed: %s", path, message_in(output));
    close(input);
    close(output);
    return status;
}

static int check(char *path, struct json network, struct json ips, enum hairpin hairpin)
{
    /* Old releases look for the rules of each address in the tables of both families, and so fail for every
     * pod.  With one family at a time, the complaint about the other can be told apart. */
    return call(path, CHECK, network, ips, 6, hairpin) || call(path, CHECK, network, ips, 4, hairpin);
}

int portmap_is_needed(struct json network)
{
    struct json mappings = json_member(json_member(network, "runtimeConfig"), "portMappings");
    return json_next(mappings, (struct json){0}).at != NULL;
}

const char *portmap_delete_other(const char *container, struct json network, struct json ips)
{
    static char path[PATH_MAX];
    const char *problem = NULL;
    if (!find_program(path))
        return "it is not in CNI_PATH";
    int input = memfd_create("input", MFD_CLOEXEC), output = memfd_create("output", MFD_CLOEXEC);
    if (input < 0 || output < 0 || !write_input(input, network, ips, 0, POD_ONLY))
        problem = strerror(errno);
    else if (!run(path, DEL, container, input, output))
        problem = message_in(output);
    close(input);
    close(output);
    return problem;
}

int portmap(enum verb verb, struct json network, struct json ips)
{
    static char path[PATH_MAX];
    if (!portmap_is_needed(network))
        return EXIT_SUCCESS;
    if (!find_program(path)) /* a pod whose ADD has failed for this reason must be able to go */
        return verb == DEL ? EXIT_SUCCESS
                           : fail(NOT_CONNECTED, "run weaveipam cni install --network veth on this node",
                                  "the pod has host ports, and the plugin portmap is not in CNI_PATH");
    if (verb != CHECK)
        return call(path, verb, network, ips, 0, POD_ONLY);
    /* `ptp` or an older release may have connected the pod. */
    return check(path, network, ips, POD_ONLY) && check(path, network, ips, WHOLE_SUBNET);
}
