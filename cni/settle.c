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
#include <unistd.h>

#include "netns.h"
#include "sysctl.h"

enum {
    ADDRESSES_MAX = 8, /* of one interface; it has its own and one gateway for each IPv6 address of the pod */
    TENTATIVE = 0x40,  /* IFA_F_TENTATIVE, as in /proc/net/if_inet6 */
};

/* `struct in6_ifreq` of linux/ipv6.h, which clashes with netinet/in.h. */
struct address {
    struct in6_addr address;
    uint32_t prefix_length;
    int interface;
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

/* The addresses of an interface that cannot be used yet; the result is their number. */
static size_t find_tentative(const char *interface, struct address found[ADDRESSES_MAX])
{
    char digits[33], name[IF_NAMESIZE];
    unsigned index, prefix_length, scope, flags;
    size_t count = 0;
    FILE *table = fopen("/proc/net/if_inet6", "re");
    if (table == NULL)
        return 0;
    while (count < ADDRESSES_MAX && fscanf(table, "%32s %x %x %x %x %15s", digits, &index, &prefix_length,
                                           &scope, &flags, name) == 6) {
        if ((flags & TENTATIVE) == 0 || strcmp(name, interface) != 0)
            continue;
        for (int i = 0; i < 16; i++) {
            unsigned byte = 0;
            sscanf(digits + 2 * i, "%2x", &byte);
            found[count].address.s6_addr[i] = (uint8_t)byte;
        }
        found[count].prefix_length = prefix_length;
        found[count++].interface = (int)index;
    }
    fclose(table);
    return count;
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
    /* The setting counts for new addresses only, so those that are there are removed and added again. */
    struct address found[ADDRESSES_MAX];
    size_t count = set_accept_dad(host_interface, "0") ? find_tentative(host_interface, found) : 0;
    int fd = count == 0 ? -1 : socket(AF_INET6, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    int whole = 1;
    /* `weaveipam routes` may restore an address between the two calls. */
    for (size_t i = 0; fd >= 0 && i < count; i++)
        if (ioctl(fd, SIOCDIFADDR, &found[i]) == 0 && ioctl(fd, SIOCSIFADDR, &found[i]) != 0 &&
            errno != EEXIST)
            whole = 0;
    if (fd >= 0)
        close(fd);
    return whole;
}
