/*
 * A note is the file NETWORK:CONTAINER, because `portmap` finds its rules by these two.  It has the index of
 * the host's end, the pod's addresses, and the configuration.  An index stays if somebody renames the
 * interface, and the kernel does not use it again.
 *
 * A note is never changed, and is only removed under its lock.  So calls wait only for ports that are being
 * closed.  Notes are not synced, because the rules end with the host.
 *
 * `weaveipam routes` restores missing rules from the notes.  So a note is also locked while `portmap` runs.
 */

#define _GNU_SOURCE /* flock */

#include "hostports.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "errors.h"
#include "portmap.h"

enum { NAME_BYTES = NAME_MAX + 1, DIRECTORY_BYTES = 256, PATH_BYTES = DIRECTORY_BYTES + NAME_BYTES };
/* 20 seconds in all, so that a hung `weaveipam routes` cannot block a pod for ever. */
enum { LOCK_TRIES_MAX = 2000, LOCK_PAUSE_US = 10000 };

static char directory[DIRECTORY_BYTES];

void hostports_locate(const char *socket_path)
{
    /* Indexes and rules belong to one network namespace, and runtimes in several can share a daemon. */
    struct stat host = {0};
    stat("/proc/self/ns/net", &host);
    snprintf(directory, sizeof directory, "%s.ports-%llu", socket_path, (unsigned long long)host.st_ino);
}

/* ---- the pod of this call ---- */

/* Finds the path of its note. It is empty if the pod can have none. */
static void find_path(char path[PATH_BYTES], struct json network)
{
    char name[NAME_BYTES];
    const char *container = getenv("CNI_CONTAINERID");
    if (container == NULL || json_string(json_member(network, "name"), name, sizeof name) <= 0 ||
        strpbrk(name, "/:") != NULL || strchr(container, '/') != NULL ||
        snprintf(path, PATH_BYTES, "%s/%s:%s", directory, name, container) >= PATH_BYTES)
        path[0] = '\0';
}

/* Waits for the lock of a note; whether the note still exists then. */
static int lock(int fd)
{
    struct stat file;
    for (int tries = 0; flock(fd, LOCK_EX | LOCK_NB) != 0 && tries < LOCK_TRIES_MAX; tries++)
        usleep(LOCK_PAUSE_US);
    return fstat(fd, &file) == 0 && file.st_nlink > 0;
}

/* Returns a descriptor that holds the lock of a note, or -1 if there is no note. */
static int take_note(const char *path)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0 || lock(fd))
        return fd;
    close(fd);
    return -1;
}

/* Closes the result of `take_note` or `write_note`. */
static void release_note(int fd, const char *path, int removes)
{
    if (fd < 0)
        return;
    if (removes)
        unlink(path);
    close(fd);
}

/* Returns a descriptor that holds the lock of the new note, or -1.  A pod also starts without a note. */
static int write_note(const char *path, struct json network, const struct veth *veth)
{
    char draft[PATH_BYTES];
    unsigned index = if_nametoindex(veth->host.name);
    if (path[0] == '\0' || index == 0)
        return -1;
    mkdir(directory, 0700);
    snprintf(draft, sizeof draft, "%s/draft-%u", directory, index);
    int fd = open(draft, O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (fd < 0)
        return -1;
    int size = dprintf(fd, "{\"index\":%u,\"ips\":%.*s,\"network\":%.*s}", index, (int)veth->ips.size,
                       veth->ips.at, (int)network.size, network.at);
    if (size >= 0 && lock(fd) && rename(draft, path) == 0)
        return fd;
    release_note(fd, draft, 1);
    return -1;
}

int hostports_open(struct json network, const struct veth *veth)
{
    char path[PATH_BYTES];
    if (!portmap_is_needed(network))
        return EXIT_SUCCESS;
    find_path(path, network);
    release_note(take_note(path), path, 1);
    int note = write_note(path, network, veth); /* first, because the runtime can kill this program */
    int status = portmap(ADD, network, veth->ips);
    release_note(note, path, 0);
    return status;
}

int hostports_close(struct json network, const struct veth *veth, int keeps_note)
{
    char path[PATH_BYTES];
    if (!portmap_is_needed(network))
        return EXIT_SUCCESS;
    find_path(path, network);
    int note = take_note(path);
    const char *container = getenv("CNI_CONTAINERID");
    if (note < 0 && container != NULL) {
        /* The ADD may have failed because `portmap` cannot work on this host.  The pod must be able to go. */
        portmap_delete_other(container, network, veth->ips);
        return EXIT_SUCCESS;
    }
    int status = portmap(DEL, network, veth->ips);
    release_note(note, path, status == EXIT_SUCCESS || !keeps_note);
    return status;
}

/* ---- pods that have ended ---- */

static int is_disconnected(struct json note)
{
    char name[IF_NAMESIZE];
    uint32_t index;
    return json_u32(json_member(note, "index"), &index) && if_indextoname(index, name) == NULL &&
           (errno == ENXIO || errno == ENODEV);
}

/* Reads an entry of `ips` without its prefix length; whether it has an address. */
static int read_address(struct json ip, char text[NAME_BYTES])
{
    if (json_string(json_member(ip, "address"), text, NAME_BYTES) <= 0)
        return 0;
    text[strcspn(text, "/")] = '\0';
    return 1;
}

static int share_address(struct json ips, struct json other_ips)
{
    char text[NAME_BYTES], other_text[NAME_BYTES];
    for (struct json ip = {0}; (ip = json_next(ips, ip)).at != NULL;)
        for (struct json other = {0}; (other = json_next(other_ips, other)).at != NULL;)
            if (read_address(ip, text) && read_address(other, other_text) && strcmp(text, other_text) == 0)
                return 1;
    return 0;
}

static int has_text(struct json object, const char *name, const char *expected)
{
    char text[NAME_BYTES];
    return json_string(json_member(object, name), text, sizeof text) > 0 && strcmp(text, expected) == 0;
}

static int lists(struct json attachments, const char *container)
{
    for (struct json entry = {0}; (entry = json_next(attachments, entry)).at != NULL;)
        if (has_text(entry, "containerID", container))
            return 1;
    return 0;
}

static int is_unlisted(struct json gc, struct json network, const char *container)
{
    char name[NAME_BYTES];
    return gc.at != NULL && json_string(json_member(gc, "name"), name, sizeof name) > 0 &&
           has_text(network, "name", name) &&
           !lists(json_member(gc, "cni.dev/valid-attachments"), container) &&
           !lists(json_member(gc, "cni.dev/attachments"), container);
}

/* As `hostports_collect`, for one entry of the directory. */
static int collect_note(int notes, const char *name, struct json new_ips, struct json gc)
{
    struct stat file;
    const char *colon = strchr(name, ':'), *problem = NULL;
    int fd = colon == NULL ? -1 : openat(notes, name, O_RDONLY | O_CLOEXEC), is_reused = 0;
    if (fd < 0)
        return EXIT_SUCCESS;
    size_t size = fstat(fd, &file) == 0 ? (size_t)file.st_size : 0;
    char *text = mmap(NULL, size, PROT_READ, MAP_PRIVATE, fd, 0);
    if (text != MAP_FAILED) {
        struct json note = {text, size}, network = json_member(note, "network");
        struct json ips = json_member(note, "ips");
        is_reused = share_address(new_ips, ips);
        if ((is_reused || is_disconnected(note) || is_unlisted(gc, network, colon + 1)) && lock(fd) &&
            (problem = portmap_delete_other(colon + 1, network, ips)) == NULL)
            unlinkat(notes, name, 0);
        munmap(text, size);
    }
    close(fd);
    if (problem == NULL || !is_reused)
        return EXIT_SUCCESS;
    return fail(NOT_CONNECTED, "check portmap, and iptables or nftables on the node",
                "host ports of the old container %s lead to the pod's address, and portmap has failed: %s",
                colon + 1, problem);
}

int hostports_collect(struct json new_ips, struct json gc)
{
    int status = EXIT_SUCCESS;
    DIR *notes = opendir(directory);
    if (notes == NULL)
        return status;
    for (const struct dirent *entry; (entry = readdir(notes)) != NULL;)
        status |= collect_note(dirfd(notes), entry->d_name, new_ips, gc);
    closedir(notes);
    return status;
}
