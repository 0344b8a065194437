/* Lets the IPv6 addresses of a pod and its gateway be used at once, without duplicate address detection. */

#ifndef WEAVEIPAM_SETTLE_H
#define WEAVEIPAM_SETTLE_H

/*
 * Turns detection off for the interfaces that the pod's network namespace gets next.
 *
 * To be called before the main plugin makes the pod's interface, and to be followed by `settle`.
 */
void skip_detection(const char *netns);

/*
 * Turns detection on again for later interfaces of the pod, and ends it for the host's end of its
 * veth pair.  Also overrides the host's settings for ARP and forwarding that would cut the pod off.
 *
 * `interface` is the pod's, `host_interface` the host's end.  Returns whether the host's end has kept all of
 * its addresses.
 */
int settle(const char *netns, const char *interface, const char *host_interface);

#endif
