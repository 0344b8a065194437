/*
 * Settings of the kernel below /proc/sys/net, in the present network namespace.
 *
 * `family` is "ipv4" or "ipv6".  `interface` can also be "all", or NULL for a setting of no interface.
 */

#ifndef WEAVEIPAM_SYSCTL_H
#define WEAVEIPAM_SYSCTL_H

/* Whether a setting is this one digit. */
int sysctl_has(const char *family, const char *interface, const char *name, char digit);

/* Sets a setting to one digit, unless it has that; whether it has it now.  If not, errno says why. */
int sysctl_set(const char *family, const char *interface, const char *name, char digit);

/*
 * Lets one end of a pod's veth pair answer ARP, although the other end asks from another subnet.
 *
 * Both ends need it, because the namespace of a pod begins with the IPv4 settings of its host.
 */
void answer_arp(const char *interface);

/*
 * Lets the host's end respond immediately to ARP for all addresses that the host routes to other interfaces.
 *
 * A virtual machine that takes over the pod's address assumes that its whole subnet is on the link.
 */
void proxy_arp(const char *interface);

/* Lets a host that forwards IPv4 do so for packets from this interface, whatever its default is. */
void forward_from(const char *interface);

#endif
