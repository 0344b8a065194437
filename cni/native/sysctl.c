/* Source: Documentation/networking/ip-sysctl.rst of Linux. */

#define _GNU_SOURCE /* syscall */

#include "sysctl.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/mount.h>
#include <net/if.h>
#include <stdio.h>
#include <string.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <unistd.h>

/* Creates a procfs that is attached nowhere and ends with this process; -1 before Linux 5.2, or if denied. */
static int private_procfs(void)
{
    int root = -1, context = (int)syscall(SYS_fsopen, "proc", FSOPEN_CLOEXEC);
    if (context < 0)
        return -1;
    if (syscall(SYS_fsconfig, context, FSCONFIG_CMD_CREATE, NULL, NULL, 0) == 0)
        root = (int)syscall(SYS_fsmount, context, FSMOUNT_CLOEXEC, 0);
    close(context);
    return root;
}

/*
 * The root of the procfs in which settings are opened.
 *
 * In the host's /proc, each network namespace that has used sys/net/ipv4 or sys/net/ipv6 leaves a cached
 * entry of that name, and every later lookup compares those entries one by one.  A private procfs has
 * no such entries, and leaves none behind.  It is not used if the host's settings are mounted read-only,
 * because they must then stay unchanged.
 */
static int procfs(void)
{
    static int root = -1;
    struct statvfs mount;
    if (root < 0 && statvfs("/proc/sys/net", &mount) == 0 && (mount.f_flag & ST_RDONLY) == 0)
        root = private_procfs();
    if (root < 0)
        root = open("/proc", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    return root;
}

static int open_setting(const char *family, const char *interface, const char *name, int flags)
{
    char path[96];
    if (interface == NULL) {
        snprintf(path, sizeof path, "sys/net/%s/%s", family, name);
    } else if (strlen(interface) < IF_NAMESIZE && strchr(interface, '/') == NULL) {
        snprintf(path, sizeof path, "sys/net/%s/conf/%s/%s", family, interface, name);
    } else {
        errno = ENODEV;
        return -1;
    }
    return openat(procfs(), path, flags | O_CLOEXEC);
}

/* The digit of a setting; NUL if it cannot be read, or is longer. */
static char digit_of(const char *family, const char *interface, const char *name)
{
    char value[4];
    int fd = open_setting(family, interface, name, O_RDONLY);
    if (fd < 0)
        return '\0';
    ssize_t count = read(fd, value, sizeof value);
    close(fd);
    return count == 2 ? value[0] : '\0';
}

int sysctl_has(const char *family, const char *interface, const char *name, char digit)
{
    return digit_of(family, interface, name) == digit;
}

int sysctl_set(const char *family, const char *interface, const char *name, char digit)
{
    if (sysctl_has(family, interface, name, digit))
        return 1;
    int fd = open_setting(family, interface, name, O_WRONLY);
    if (fd < 0)
        return 0;
    int is_written = write(fd, &digit, 1) == 1;
    close(fd);
    return is_written;
}

void answer_arp(const char *interface)
{
    /* The greater of both values counts, so 0 would not override a 2 of `all`.  3 ignores only requests for
     * addresses like those of `lo`. */
    if (digit_of("ipv4", "all", "arp_ignore") >= '2' || digit_of("ipv4", interface, "arp_ignore") >= '2')
        sysctl_set("ipv4", interface, "arp_ignore", '3');
}

void proxy_arp(const char *interface)
{
    char delay[sizeof "neigh//proxy_delay" + IF_NAMESIZE];
    if (!sysctl_set("ipv4", interface, "proxy_arp", '1'))
        return;
    snprintf(delay, sizeof delay, "neigh/%s/proxy_delay", interface);
    sysctl_set("ipv4", NULL, delay, '0');
}

void forward_from(const char *interface)
{
    if (sysctl_has("ipv4", interface, "forwarding", '0') && sysctl_has("ipv4", NULL, "ip_forward", '1'))
        sysctl_set("ipv4", interface, "forwarding", '1');
}
