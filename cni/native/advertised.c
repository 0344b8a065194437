/*
 * `ptp`, and `bridge` as a gateway, turn on IPv6 forwarding for the first pod with an IPv6 address.  The
 * kernel then deletes the routes from router advertisements and ignores new ones, except on devices with
 * `accept_ra = 2`.  So the devices that need advertisements get this value first.  Others do not, because
 * pods could send advertisements to them.
 *
 * `weaveipam routes` does the same (weaveipam/routing/pods/forwarding.py), but a pod can start before it or
 * without it.
 */

#define _POSIX_C_SOURCE 200809L

#include "advertised.h"

#include <net/if.h>
#include <stdio.h>
#include <string.h>

#include "sysctl.h"

enum { FROM_ADVERTISEMENT = 0x40000 }; /* RTF_ADDRCONF */

/* Lets a device that accepts advertisements now go on with that. */
static void keep_accepting(const char *device)
{
    if (sysctl_has("ipv6", device, "accept_ra", '1') && sysctl_has("ipv6", device, "forwarding", '0'))
        sysctl_set("ipv6", device, "accept_ra", '2');
}

/* Whether this is a usual name of a network card, or of its bond or VLAN. */
static int is_network_card(const char *device)
{
    static const char *const PREFIXES[] = {"en", "eth", "em", "wl", "bond", "team", "vlan"};
    for (size_t i = 0; i < sizeof PREFIXES / sizeof *PREFIXES; i++)
        if (strncmp(device, PREFIXES[i], strlen(PREFIXES[i])) == 0)
            return 1;
    return 0;
}

static void keep_devices(void)
{
    char line[256], device[IF_NAMESIZE];
    unsigned flags, mask;
    FILE *table = fopen("/proc/net/ipv6_route", "re");
    while (table != NULL && fgets(line, sizeof line, table) != NULL)
        if (sscanf(line, "%*s %*s %*s %*s %*s %*s %*s %*s %x %15s", &flags, device) == 2 &&
            (flags & FROM_ADVERTISEMENT) != 0)
            keep_accepting(device);
    if (table != NULL)
        fclose(table);
    /* Soon after a boot, the first advertisement may still come.  The IPv4 default route shows where. */
    table = fopen("/proc/net/route", "re");
    while (table != NULL && fgets(line, sizeof line, table) != NULL)
        if (sscanf(line, "%15s %*s %*s %*s %*s %*s %*s %x", device, &mask) == 2 && mask == 0)
            keep_accepting(device);
    if (table != NULL)
        fclose(table);
    /* A card whose link is still down has no route at all. */
    table = fopen("/proc/net/dev", "re");
    while (table != NULL && fgets(line, sizeof line, table) != NULL)
        if (sscanf(line, " %15[^:]", device) == 1 && is_network_card(device))
            keep_accepting(device);
    if (table != NULL)
        fclose(table);
    /* This tells `weaveipam routes` to look after the devices that appear later. */
    sysctl_set("ipv6", "lo", "accept_ra", '2');
}

static int forwards(struct json network)
{
    static const char *const NAMES[] = {"type", "isGateway", "isDefaultGateway"};
    struct json found[3];
    char type[sizeof "bridge"];
    if (!json_members(network, 3, NAMES, found) || json_string(found[0], type, sizeof type) <= 0)
        return 0;
    return strcmp(type, "ptp") == 0 ||
           (strcmp(type, "bridge") == 0 && (json_is_true(found[1]) || json_is_true(found[2])));
}

static int has_ipv6(struct json result)
{
    static const char *const RESULT[] = {"ips", "ip6"}, *const ENTRY[] = {"address"};
    struct json found[2], entry = {NULL, 0}, address;
    if (!json_members(result, 2, RESULT, found))
        return 0;
    while ((entry = json_next(found[0], entry)).at != NULL)
        if (json_members(entry, 1, ENTRY, &address) && address.at != NULL &&
            memchr(address.at, ':', address.size) != NULL)
            return 1;
    return found[1].at != NULL; /* before version 0.3.0 */
}

void keep_advertised_routes(struct json network, struct json result)
{
    if (has_ipv6(result) && forwards(network) && sysctl_has("ipv6", "all", "forwarding", '0'))
        keep_devices();
}
