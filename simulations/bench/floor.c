/*
 * A lower bound for the cost of connecting a pod: one process, and one netlink batch per end of the veth pair.
 *
 * The program takes the usual CNI environment variables, and derives the pod's address from the number in
 * CNI_IFNAME. It reads no configuration, changes no sysctl, and contacts no daemon.
 */

#define _GNU_SOURCE
#include <arpa/inet.h>
#include <fcntl.h>
#include <linux/rtnetlink.h>
#include <linux/veth.h>
#include <net/if.h>
#include <sched.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { POD_INDEX = 99, FIRST_HOST_INDEX = 100000 };

static _Alignas(struct nlmsghdr) char batch[8192];
static size_t used, count;
static struct nlmsghdr *message;

static void *put(const void *bytes, size_t size)
{
    void *place = memcpy(batch + used, bytes, size);
    used += NLMSG_ALIGN(size);
    message->nlmsg_len = batch + used - (char *)message;
    return place;
}

static void begin(int type, int flags, const void *head, size_t size)
{
    message = (struct nlmsghdr *)(batch + used);
    put(&(struct nlmsghdr){0, type, NLM_F_REQUEST | NLM_F_ACK | flags, ++count, 0}, sizeof *message);
    put(head, size);
}

static struct rtattr *add(int type, const void *value, size_t size)
{
    struct rtattr *attribute = put(&(struct rtattr){RTA_LENGTH(size), type}, sizeof *attribute);
    put(value, size);
    return attribute;
}

static void send_batch(void)
{
    int fd = socket(AF_NETLINK, SOCK_RAW, NETLINK_ROUTE);
    if (write(fd, batch, used) < 0)
        exit(EXIT_FAILURE);
    for (used = 0; count > 0; count--)
        if (read(fd, batch, sizeof batch) < 0 || ((struct nlmsgerr *)NLMSG_DATA(batch))->error != 0)
            exit(EXIT_FAILURE);
}

static void begin_link(int type, int flags, int index)
{
    struct ifinfomsg head = {.ifi_index = index, .ifi_flags = IFF_UP, .ifi_change = IFF_UP};
    begin(type, flags, &head, sizeof head);
}

/* Adds a host route to the neighbour, or a default route through it. */
static void add_route(int index, in_addr_t neighbour, int is_default)
{
    struct rtmsg head = {.rtm_family = AF_INET,
                         .rtm_dst_len = is_default ? 0 : 32,
                         .rtm_table = RT_TABLE_MAIN,
                         .rtm_scope = is_default ? RT_SCOPE_UNIVERSE : RT_SCOPE_LINK,
                         .rtm_type = RTN_UNICAST};
    begin(RTM_NEWROUTE, NLM_F_CREATE, &head, sizeof head);
    add(is_default ? RTA_GATEWAY : RTA_DST, &neighbour, sizeof neighbour);
    add(RTA_OIF, &index, sizeof index);
}

static void configure_end(int index, in_addr_t own, in_addr_t other)
{
    begin(RTM_NEWADDR, NLM_F_CREATE, &(struct ifaddrmsg){AF_INET, 32, 0, 0, index}, sizeof(struct ifaddrmsg));
    add(IFA_LOCAL, &own, sizeof own);
    add_route(index, other, 0);
}

int main(void)
{
    const char *name = getenv("CNI_IFNAME");
    int number = atoi(name + strlen("eth")), host = FIRST_HOST_INDEX + number;
    int netns = open(getenv("CNI_NETNS"), O_RDONLY);
    in_addr_t gateway = inet_addr("10.70.0.1"), address = htonl(ntohl(gateway) + 1 + number);
    if (strcmp(getenv("CNI_COMMAND"), "DEL") == 0) {
        begin_link(RTM_DELLINK, 0, host);
        send_batch();
        return EXIT_SUCCESS;
    }
    struct rtattr *nested[3];
    begin_link(RTM_NEWLINK, NLM_F_CREATE | NLM_F_EXCL, host);
    add(IFLA_IFNAME, name, strlen(name) + 1);
    nested[0] = add(IFLA_LINKINFO, "", 0);
    add(IFLA_INFO_KIND, "veth", sizeof "veth");
    nested[1] = add(IFLA_INFO_DATA, "", 0);
    nested[2] = add(VETH_INFO_PEER, &(struct ifinfomsg){.ifi_index = POD_INDEX}, sizeof(struct ifinfomsg));
    add(IFLA_IFNAME, name, strlen(name) + 1);
    add(IFLA_NET_NS_FD, &netns, sizeof netns);
    for (int depth = 0; depth < 3; depth++)
        nested[depth]->rta_len = batch + used - (char *)nested[depth];
    configure_end(host, gateway, address);
    send_batch();

    if (setns(netns, CLONE_NEWNET) != 0)
        return EXIT_FAILURE;
    begin_link(RTM_NEWLINK, 0, POD_INDEX);
    configure_end(POD_INDEX, address, gateway);
    add_route(POD_INDEX, gateway, 1);
    send_batch();
    return write(STDOUT_FILENO, "{}", 2) == 2 ? EXIT_SUCCESS : EXIT_FAILURE;
}
