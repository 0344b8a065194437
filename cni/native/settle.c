/*
 * The kernel looks for duplicates of each new IPv6 address for one to two seconds, and does not use the
 * address meanwhile.  The ptp plugin waits for that in the pod, and only then gives the gateway's address to
 * the host's end of the veth pair, where the kernel waits again.  No other host is on that link.
 *
 * If a step fails, the addresses can be used two seconds later.
 */

#define _GNU_SOURCE

#include "settle.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <net/if.h>
#include <netinet/in.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "netns.h"
#include "sysctl.h"

enum {
    ADDRESSES_MAX = 8, /* of one interface; it has its own and one gateway for each IPv6 address of the pod */
    TENTATIVE = 0x40,  /* IFA_F_TENTATIVE, as in /proc/net/if_inet6 */
    LOOKS_MAX = 12,    /* with pauses that double: 0.8 seconds in all */
    FIRST_PAUSE_NS = 200000,
};

/* `struct in6_ifreq` of linux/ipv6.h, which clashes with netinet/in.h. */
struct address {
    struct in6_addr address;
    uint32_t prefix_length;
    int interface;
};

/* The IPv6 addresses of an interface. */
struct addresses {
    int has_global, has_link_local;
    size_t count;
    struct address tentative[ADDRESSES_MAX]; /* they cannot be used yet */
};

/* Reads or writes, as `flags` say, the setting `accept_dad` of an interface, or of later ones: "default". */
static int accept_dad(const char *interface, int flags, char *value, size_t size)
{
    char path[sizeof "/proc/sys/net/ipv6/conf//accept_dad" + IF_NAMESIZE];
    if (strlen(interface) >= IF_NAMESIZE || strchr(interface, '/') != NULL)
        return 0;
    snprintf(path, sizeof path, "/proc/sys/net/ipv6/conf/%s/accept_dad", interface);
    int fd = open(path, flags | O_CLOEXEC);
    if (fd < 0)
        return 0;
    ssize_t count = flags == O_RDONLY ? read(fd, value, size) : write(fd, value, size);
    close(fd);
    return count > 0;
}

static int set_accept_dad(const char *interface, char *value)
{
    return accept_dad(interface, O_WRONLY, value, strlen(value));
}

/* Whether later interfaces of this namespace have the setting. */
static int later_ones_have(const char *expected)
{
    char value[8] = "";
    return accept_dad("default", O_RDONLY, value, sizeof value - 1) && strcmp(value, expected) == 0;
}

static struct addresses addresses_of(const char *interface)
{
    char digits[33], name[IF_NAMESIZE];
    unsigned index, prefix_length, scope, flags;
    struct addresses found = {0};
    FILE *table = fopen("/proc/net/if_inet6", "re");
    if (table == NULL)
        return found;
    while (fscanf(table, "%32s %x %x %x %x %15s", digits, &index, &prefix_length, &scope, &flags,
                  name) == 6) {
        if (strcmp(name, interface) != 0)
            continue;
        found.has_global |= scope == 0;
        found.has_link_local |= scope != 0;
        if ((flags & TENTATIVE) == 0 || found.count == ADDRESSES_MAX)
            continue;
        struct address *next = &found.tentative[found.count++];
        for (int i = 0; i < 16; i++) {
            unsigned byte = 0;
            sscanf(digits + 2 * i, "%2x", &byte);
            next->address.s6_addr[i] = (uint8_t)byte;
        }
        next->prefix_length = prefix_length;
        next->interface = (int)index;
    }
    fclose(table);
    return found;
}

static void await_interface(const char *interface)
{
    for (int look = 0; look < LOOKS_MAX; look++) {
        struct addresses found = addresses_of(interface);
        int is_complete = found.has_link_local || sysctl_has("ipv6", interface, "addr_gen_mode", '1');
        /* The setting for `all` enforces detection, which takes too long to wait for. */
        if ((is_complete && found.count == 0) || !sysctl_has("ipv6", "all", "accept_dad", '0'))
            return;
        nanosleep(&(struct timespec){.tv_nsec = (long)FIRST_PAUSE_NS << look}, NULL);
    }
}

void await_ipv6(const char *netns, const char *interface, const char *host_interface)
{
    int former = netns_enter(netns);
    if (former >= 0) {
        await_interface(interface);
        netns_leave(former);
    }
    await_interface(host_interface);
}

void skip_detection(const char *netns)
{
    int former = netns_enter(netns);
    if (former < 0)
        return;
    /* Any value below 1 turns it off; this one tells `settle` that it was on. */
    if (later_ones_have("1\n"))
        set_accept_dad("default", "-1");
    netns_leave(former);
}

int settle(const char *netns, const char *interface, const char *host_interface)
{
    int former = netns_enter(netns);
    if (former >= 0) {
        if (later_ones_have("-1\n")) {
            set_accept_dad("default", "1");
            set_accept_dad(interface, "0");
        }
        answer_arp(interface);
        netns_leave(former);
    }
    answer_arp(host_interface);
    forward_from(host_interface);
    if (strncmp(host_interface, "veth", 4) == 0) /* never on a bridge, which may have other hosts */
        proxy_arp(host_interface);
    if (!set_accept_dad(host_interface, "0"))
        return 1;
    /* The setting counts for new addresses only, so those that are there are removed and added again. */
    struct addresses found = addresses_of(host_interface);
    int fd = found.count == 0 ? -1 : socket(AF_INET6, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    int whole = 1;
    /* `weaveipam routes` may restore an address between the two calls. */
    for (struct address *next = found.tentative; fd >= 0 && next < found.tentative + found.count; next++)
        if (ioctl(fd, SIOCDIFADDR, next) == 0 && ioctl(fd, SIOCSIFADDR, next) != 0 && errno != EEXIST)
            whole = 0;
    if (fd >= 0)
        close(fd);
    if (found.has_global)
        await_ipv6(netns, interface, host_interface);
    return whole;
}
