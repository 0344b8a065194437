/*
 * The host's end has the gateway of each address, and a route to the address.  The pod reaches only the
 * gateway directly, and its own subnet through the gateway: other pods are not on this link.
 */

#define _GNU_SOURCE

#include "veth.h"

#include <arpa/inet.h>
#include <errno.h>
#include <linux/rtnetlink.h>
#include <linux/veth.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/random.h>
#include <unistd.h>

#include "errors.h"
#include "netlink.h"
#include "netns.h"
#include "settle.h"
#include "sysctl.h"

enum { HOST_NAME_BYTES = sizeof "veth01234567" - 1 };

/* ---- the entries of a result ---- */

struct ip {
    struct prefix address, gateway;
};

/* Parses ADDRESS or ADDRESS/LENGTH. The family is 0 if the value is neither. */
static struct prefix prefix_of(struct json value)
{
    char text[INET6_ADDRSTRLEN + sizeof "/128"];
    struct prefix prefix = {0};
    if (json_string(value, text, sizeof text) <= 0)
        return prefix;
    char *slash = strchr(text, '/');
    int family = strchr(text, ':') == NULL ? AF_INET : AF_INET6;
    size_t size = family == AF_INET ? 4 : 16;
    size_t length = slash == NULL ? 8 * size : strtoul(slash + 1, NULL, 10);
    if (slash != NULL)
        *slash = '\0';
    if (length <= 8 * size && inet_pton(family, text, prefix.bytes) == 1) {
        prefix.family = (unsigned char)family;
        prefix.length = (unsigned char)length;
        prefix.size = size;
    }
    return prefix;
}

/* The prefix with all host bits cleared, or set. */
static struct prefix with_host_bits(struct prefix prefix, int are_set)
{
    for (size_t bit = prefix.length; bit < 8 * prefix.size; bit++) {
        unsigned char *byte = &prefix.bytes[bit / 8], mask = (unsigned char)(0x80 >> bit % 8);
        *byte = are_set ? *byte | mask : *byte & ~mask;
    }
    return prefix;
}

static struct prefix alone(struct prefix address)
{
    address.length = (unsigned char)(8 * address.size);
    return address;
}

/* Moves `entry`, which is absent at first, to the next address of the pod; whether there is one. */
static int next_ip(const struct veth *veth, struct json *entry, struct ip *ip)
{
    *entry = json_next(veth->ips, *entry);
    *ip = (struct ip){prefix_of(json_member(*entry, "address")), prefix_of(json_member(*entry, "gateway"))};
    return entry->at != NULL;
}

/* The first gateway of a family. Its family is 0 if the pod has no such address. */
static struct prefix gateway_of(const struct veth *veth, int family)
{
    struct ip ip;
    for (struct json entry = {0}; next_ip(veth, &entry, &ip);)
        if (ip.address.family == family)
            return ip.gateway;
    return (struct prefix){0};
}

/* ---- messages ---- */

static void describe_end(const struct veth_end *end, const unsigned char *mac, uint32_t mtu)
{
    netlink_add(IFLA_IFNAME, end->name, strlen(end->name) + 1);
    netlink_add(IFLA_ADDRESS, mac, MAC_BYTES);
    if (mtu != 0)
        netlink_add_u32(IFLA_MTU, mtu);
    /* Otherwise the kernel creates queues for each processor, and then removes all but one. */
    netlink_add_u32(IFLA_NUM_TX_QUEUES, 1);
    netlink_add_u32(IFLA_NUM_RX_QUEUES, 1);
}

static void set_up(unsigned interface)
{
    struct ifinfomsg head = {.ifi_index = (int)interface, .ifi_flags = IFF_UP, .ifi_change = IFF_UP};
    netlink_begin(RTM_SETLINK, 0, &head, sizeof head);
}

static void add_address(unsigned interface, struct prefix address)
{
    struct ifaddrmsg head = {
        .ifa_family = address.family, .ifa_prefixlen = address.length, .ifa_index = interface};
    netlink_begin(RTM_NEWADDR, NLM_F_CREATE | NLM_F_REPLACE, &head, sizeof head);
    netlink_add(IFA_LOCAL, address.bytes, address.size);
    netlink_add_u32(IFA_FLAGS, IFA_F_NOPREFIXROUTE | (address.family == AF_INET6 ? IFA_F_NODAD : 0));
    if (address.family == AF_INET && address.length < 31) {
        struct prefix broadcast = with_host_bits(address, 1);
        netlink_add(IFA_BROADCAST, broadcast.bytes, broadcast.size);
    }
}

/* Begins a route, to which the caller can add attributes. */
static void add_route(unsigned interface, struct prefix destination, uint32_t scope, int flags)
{
    struct rtmsg head = {.rtm_family = destination.family,
                         .rtm_dst_len = destination.length,
                         .rtm_table = RT_TABLE_MAIN,
                         .rtm_protocol = RTPROT_BOOT,
                         .rtm_scope = (unsigned char)scope,
                         .rtm_type = RTN_UNICAST};
    destination = with_host_bits(destination, 0);
    netlink_begin(RTM_NEWROUTE, NLM_F_CREATE | flags, &head, sizeof head);
    netlink_add(RTA_DST, destination.bytes, destination.size);
    netlink_add_u32(RTA_OIF, interface);
}

/* Adds an attribute if the route has a number of this name. */
static void add_number(int type, struct json route, const char *name)
{
    uint32_t number;
    if (json_u32(json_member(route, name), &number) && number != 0)
        netlink_add_u32(type, number);
}

static void add_listed_route(const struct veth *veth, unsigned interface, struct json route)
{
    struct prefix destination = prefix_of(json_member(route, "dst"));
    struct prefix gateway = prefix_of(json_member(route, "gw"));
    uint32_t scope = RT_SCOPE_UNIVERSE;
    json_u32(json_member(route, "scope"), &scope);
    if (gateway.family == 0 && scope < RT_SCOPE_LINK)
        gateway = gateway_of(veth, destination.family);
    add_route(interface, destination, scope, NLM_F_APPEND);
    if (gateway.family != 0)
        netlink_add(RTA_GATEWAY, gateway.bytes, gateway.size);
    add_number(RTA_PRIORITY, route, "priority");
    add_number(RTA_TABLE, route, "table");
    size_t metrics = netlink_add(RTA_METRICS, NULL, 0);
    add_number(RTAX_MTU, route, "mtu");
    add_number(RTAX_ADVMSS, route, "advmss");
    netlink_nest(metrics);
}

static int send_batch(const char *place)
{
    const char *subject = netlink_send();
    if (subject == NULL)
        return EXIT_SUCCESS;
    return fail(NOT_CONNECTED, "check mtu and ipam.routes, and that the node has the address family enabled",
                "the kernel refuses %s %s: %s", subject, place, strerror(errno));
}

/* ---- settings ---- */

static int enable_forwarding(const struct veth *veth)
{
    if ((gateway_of(veth, AF_INET).family == 0 || sysctl_set("ipv4", NULL, "ip_forward", '1')) &&
        (gateway_of(veth, AF_INET6).family == 0 || sysctl_set("ipv6", "all", "forwarding", '1')))
        return EXIT_SUCCESS;
    return fail(NOT_CONNECTED, "set net.ipv4.ip_forward or net.ipv6.conf.all.forwarding to 1 on the node",
                "cannot turn on forwarding: %s", strerror(errno));
}

/* ---- creating ---- */

static int cannot_enter(const struct veth *veth)
{
    return fail(BAD_NETNS, "the runtime must name the network namespace of the container", "CNI_NETNS=%s: %s",
                veth->netns, errno == EEXIST ? "it is the host's own network namespace" : strerror(errno));
}

int veth_check_absent(const struct veth *veth)
{
    int host = netns_enter(veth->netns);
    if (host < 0)
        return cannot_enter(veth);
    unsigned interface = if_nametoindex(veth->pod.name);
    netns_leave(host);
    if (interface == 0)
        return EXIT_SUCCESS;
    return fail(BAD_ENVIRONMENT, "run DEL first, or use another CNI_IFNAME",
                "the container already has an interface %s", veth->pod.name);
}

static void format_mac(char text[MAC_TEXT_BYTES], const unsigned char *mac)
{
    snprintf(text, MAC_TEXT_BYTES, "%02x:%02x:%02x:%02x:%02x:%02x", mac[0], mac[1], mac[2], mac[3], mac[4],
             mac[5]);
}

/* Runs in the pod. `host` is a descriptor of the host's namespace. */
static int create_pair(struct veth *veth, int host)
{
    struct {
        uint32_t name;
        unsigned char host[MAC_BYTES], pod[MAC_BYTES];
    } drawn;
    if (getrandom(&drawn, sizeof drawn, 0) != sizeof drawn)
        return fail(TRY_LATER, "try again", "the kernel gives no random numbers: %s", strerror(errno));
    drawn.host[0] = drawn.pod[0] = 0x02; /* unicast, and not of a vendor */
    /* The firewall rules of `weaveipam routes`, and the daemon, know pods by this form of the name. */
    snprintf(veth->host.name, sizeof veth->host.name, "veth%08x", (unsigned)drawn.name);
    format_mac(veth->host.mac, drawn.host);
    format_mac(veth->pod.mac, drawn.pod);

    struct ifinfomsg head = {0};
    netlink_begin(RTM_NEWLINK, NLM_F_CREATE | NLM_F_EXCL, &head, sizeof head);
    describe_end(&veth->pod, drawn.pod, veth->mtu);
    size_t info = netlink_add(IFLA_LINKINFO, NULL, 0);
    netlink_add(IFLA_INFO_KIND, "veth", sizeof "veth");
    size_t data = netlink_add(IFLA_INFO_DATA, NULL, 0);
    size_t peer = netlink_add(VETH_INFO_PEER, &head, sizeof head);
    describe_end(&veth->host, drawn.host, veth->mtu);
    netlink_add_u32(IFLA_NET_NS_FD, (uint32_t)host);
    netlink_nest(peer);
    netlink_nest(data);
    netlink_nest(info);
    return send_batch("of the pod");
}

static void prepare_end(const struct veth_end *end)
{
    sysctl_set("ipv6", end->name, "accept_dad", '0'); /* no other host is on this link */
    answer_arp(end->name);
}

/* The settings of IPv6 may fail, since a kernel can lack IPv6. It then refuses such addresses. */
static int configure_pod(const struct veth *veth)
{
    unsigned interface = if_nametoindex(veth->pod.name);
    struct ip ip;
    if (gateway_of(veth, AF_INET6).family != 0) {
        sysctl_set("ipv6", "lo", "disable_ipv6", '0');
        sysctl_set("ipv6", veth->pod.name, "disable_ipv6", '0');
        sysctl_set("ipv6", veth->pod.name, "keep_addr_on_down", '1');
    }
    set_up(interface);
    for (struct json entry = {0}; next_ip(veth, &entry, &ip);) {
        add_address(interface, ip.address);
        add_route(interface, ip.gateway, RT_SCOPE_LINK, NLM_F_APPEND);
        netlink_add(RTA_PREFSRC, ip.address.bytes, ip.address.size);
        add_route(interface, ip.address, RT_SCOPE_UNIVERSE, NLM_F_APPEND);
        netlink_add(RTA_GATEWAY, ip.gateway.bytes, ip.gateway.size);
        netlink_add(RTA_PREFSRC, ip.address.bytes, ip.address.size);
    }
    for (struct json route = {0}; (route = json_next(veth->routes, route)).at != NULL;)
        add_listed_route(veth, interface, route);
    return send_batch("in the pod");
}

static int configure_host(const struct veth *veth)
{
    unsigned interface = if_nametoindex(veth->host.name);
    struct ip ip;
    /* The defaults for new interfaces do not count, unless the whole host is without IPv6. */
    if (gateway_of(veth, AF_INET6).family != 0 && sysctl_has("ipv6", "all", "disable_ipv6", '0')) {
        sysctl_set("ipv6", veth->host.name, "disable_ipv6", '0');
        /* Without a link-local address, the host cannot look for the pod when it forwards a packet. */
        if (sysctl_has("ipv6", veth->host.name, "addr_gen_mode", '1'))
            sysctl_set("ipv6", veth->host.name, "addr_gen_mode", '0');
    }
    /* The gateways come first, so that they are finished when `await_ipv6` sees the link-local address. */
    for (struct json entry = {0}; next_ip(veth, &entry, &ip);)
        add_address(interface, ip.gateway);
    set_up(interface);
    /* A pod that had the address, and was never deleted, loses its route. */
    for (struct json entry = {0}; next_ip(veth, &entry, &ip);)
        add_route(interface, alone(ip.address), RT_SCOPE_HOST, NLM_F_REPLACE);
    return send_batch("on the host");
}

/* Deletes an interface of the present namespace, and so the other end too. */
static int delete_end(const struct veth_end *end)
{
    struct ifinfomsg head = {0};
    netlink_begin(RTM_DELLINK, 0, &head, sizeof head);
    netlink_add(IFLA_IFNAME, end->name, strlen(end->name) + 1);
    if (netlink_send() == NULL || errno == ENODEV || errno == EOPNOTSUPP) /* gone, or not virtual */
        return EXIT_SUCCESS;
    return fail(TRY_LATER, "try again", "cannot delete the interface %s: %s", end->name, strerror(errno));
}

int veth_create(struct veth *veth)
{
    int host = netns_enter(veth->netns);
    if (host < 0)
        return cannot_enter(veth);
    int status = create_pair(veth, host);
    if (status == EXIT_SUCCESS)
        prepare_end(&veth->pod);
    netns_leave(host);
    if (status == EXIT_SUCCESS) {
        prepare_end(&veth->host);
        sysctl_set("ipv6", veth->host.name, "accept_ra", '0'); /* a pod must not become the host's router */
        forward_from(veth->host.name);
        proxy_arp(veth->host.name);
    }
    return status;
}

int veth_configure(const struct veth *veth)
{
    int host = netns_enter(veth->netns);
    if (host < 0)
        return cannot_enter(veth);
    int status = configure_pod(veth);
    netns_leave(host);
    if (status == EXIT_SUCCESS)
        status = enable_forwarding(veth) || configure_host(veth);
    if (status == EXIT_SUCCESS && gateway_of(veth, AF_INET6).family != 0)
        await_ipv6(veth->netns, veth->pod.name, veth->host.name);
    return status;
}

/* ---- checking and deleting ---- */

/* Whether the present namespace has an interface with this name and MAC address. */
static int exists(const struct veth_end *end)
{
    struct ifreq request = {0};
    char mac[MAC_TEXT_BYTES];
    memcpy(request.ifr_name, end->name, sizeof end->name);
    int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    int is_found = fd >= 0 && ioctl(fd, SIOCGIFHWADDR, &request) == 0;
    if (fd >= 0)
        close(fd);
    format_mac(mac, (unsigned char *)request.ifr_hwaddr.sa_data);
    return is_found && strcasecmp(mac, end->mac) == 0;
}

int veth_any_exists(void)
{
    struct if_nameindex *all = if_nameindex();
    if (all == NULL)
        return 1;
    int is_found = 0;
    for (const struct if_nameindex *entry = all; entry->if_name != NULL; entry++)
        is_found |= strncmp(entry->if_name, "veth", 4) == 0 && strlen(entry->if_name) == HOST_NAME_BYTES;
    if_freenameindex(all);
    return is_found;
}

static int lacks(const char *what, struct json entry, const char *name)
{
    char text[64] = "";
    json_string(json_member(entry, name), text, sizeof text);
    return fail(DIFFERENT, "run DEL and ADD again", "%s %.63s", what, text);
}

/* An interface that is down has lost its routes.  Later plugins may move routes to other tables. */
static int check_pod(const struct veth *veth)
{
    unsigned interface = if_nametoindex(veth->pod.name);
    struct ip ip;
    if (!exists(&veth->pod))
        return fail(DIFFERENT, "run DEL and ADD again", "the pod lacks the interface %s of prevResult",
                    veth->pod.name);
    for (struct json entry = {0}; next_ip(veth, &entry, &ip);) {
        if (!netlink_has_address(&ip.address, interface))
            return lacks("the pod lacks the address", entry, "address");
        if (ip.gateway.family != 0 && !netlink_has_route(&ip.gateway, interface))
            return lacks("the pod lacks the route to", entry, "gateway");
    }
    for (struct json route = {0}; (route = json_next(veth->routes, route)).at != NULL;) {
        struct prefix destination = with_host_bits(prefix_of(json_member(route, "dst")), 0);
        if (!netlink_has_route(&destination, 0))
            return lacks("the pod lacks the route to", route, "dst");
    }
    return EXIT_SUCCESS;
}

int veth_check(const struct veth *veth)
{
    int host = netns_enter(veth->netns);
    if (host < 0)
        return cannot_enter(veth);
    int status = check_pod(veth);
    netns_leave(host);
    unsigned interface = if_nametoindex(veth->host.name);
    struct ip ip;
    for (struct json entry = {0}; status == EXIT_SUCCESS && next_ip(veth, &entry, &ip);) {
        struct prefix address = alone(ip.address);
        if (interface == 0 || !netlink_has_route(&address, interface))
            status = lacks("the host lacks the route to", entry, "address");
    }
    return status;
}

int veth_delete(const struct veth *veth)
{
    int host = netns_enter(veth->netns);
    if (host >= 0) {
        int status = delete_end(&veth->pod);
        netns_leave(host);
        return status;
    }
    if (errno != ENOENT && errno != ENOTDIR && errno != EINVAL && errno != EEXIST)
        return cannot_enter(veth);
    /* A process can keep the namespace alive without its path, and would go on using the addresses. */
    return exists(&veth->host) ? delete_end(&veth->host) : EXIT_SUCCESS;
}
