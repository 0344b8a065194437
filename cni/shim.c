/*
 * The program that container runtimes start: it carries one CNI call to the daemon and back.
 *
 * It sends its environment's CNI variables and its standard input, as they are, over a unix socket in one
 * framed message, prints the text of the framed reply and exits with the reply's status.  All of the CNI
 * specification's logic is in the daemon.  What is done here is what must be done without a daemon: say that
 * it cannot be reached, and record a deletion durably so that it is not lost.
 *
 * Request: "wip1", u32 bytes of environment, u32 bytes of input; then K=V strings, each ended by NUL; then
 * the input.  Reply: "wip1", u32 status, u32 bytes of text; then the text.  Integers are big-endian.
 *
 * The socket is `ipam.socket` of the input, else $WEAVEIPAM_CNI_SOCKET, else /run/weaveipam/cni.sock.
 * $WEAVEIPAM_CNI_TIMEOUT_MS, 1 to 10000, shortens the time after which it gives up; tests use it.
 *
 * Two variables are its own: WEAVEIPAM_NETNS=host if the container's network namespace is the host's, and the
 * content of the file that `ipam.resolvConf` names, as WEAVEIPAM_RESOLV_CONF, or why it cannot be read, as
 * WEAVEIPAM_RESOLV_CONF_ERROR.
 *
 * It is also a plugin of its own, without `ipam`, behind `ptp`: see settle.h.  Then it asks no daemon.
 * As `weaveipam-veth` it is the main plugin, and connects the pod: see mainplugin.h.
 *
 * This file is POSIX only, and uses no memory from the heap.
 */

#define _POSIX_C_SOURCE 200809L

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#include "advertised.h"
#include "json.h"
#include "mainplugin.h"
#include "settle.h"
#include "shim.h"
#include "spool.h"

#define DEFAULT_SOCKET "/run/weaveipam/cni.sock"
#define RESOLV_CONF "WEAVEIPAM_RESOLV_CONF="
#define DEFAULT_VERSION "1.0.0"
#define NEWEST_VERSION "1.1.0"
#define SUPPORTED_VERSIONS \
    "\"0.1.0\",\"0.2.0\",\"0.3.0\",\"0.3.1\",\"0.4.0\",\"1.0.0\",\"1.1.0\""

enum {
    HEAD_BYTES = 12,
    ENVIRON_BYTES_MAX = 64 << 10,
    INPUT_BYTES_MAX = 1 << 20,
    REPLY_BYTES_MAX = 1 << 20,
    VERSION_BYTES_MAX = 32,
    SOCKET_BYTES = sizeof(((struct sockaddr_un *)0)->sun_path),
    RESOLV_CONF_BYTES_MAX = 32 << 10, /* resolvers read far less */
    MESSAGE_BYTES = 1024,

    TIMEOUT_MS = 10000,
    PATIENCE_MS = 2000, /* of verbs that a runtime calls again by itself */
    PAUSE_MS = 50,      /* between two attempts to connect */

    /* The reply's status that means: nothing was done, ask again.  Above every exit status. */
    AGAIN = 256,
};

static const char *const VERBS[] = {"ADD", "DEL", "CHECK", "GC", "STATUS", "VERSION"};

extern char **environ;

/* The request as it is sent and spooled: head, environment, input.  One byte more shows too long an input. */
static char request[HEAD_BYTES + ENVIRON_BYTES_MAX + INPUT_BYTES_MAX + 1];
static size_t environ_bytes, input_bytes;
static char reply[REPLY_BYTES_MAX];
static char socket_path[SOCKET_BYTES];
static char version[VERSION_BYTES_MAX + 1];
static int64_t deadline_ms;
static struct json first_error;

static int64_t now_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static void pause_ms(int64_t ms)
{
    struct timespec left = {.tv_sec = ms / 1000, .tv_nsec = (long)(ms % 1000) * 1000000};
    while (nanosleep(&left, &left) != 0 && errno == EINTR)
        continue;
}

/* Whether a descriptor became ready before the deadline; errno is ETIMEDOUT when that came first. */
static int ready(int fd, short events)
{
    for (;;) {
        int64_t left_ms = deadline_ms - now_ms();
        struct pollfd one = {.fd = fd, .events = events};
        int count = poll(&one, 1, left_ms < 0 ? 0 : (int)left_ms);
        if (count > 0)
            return 1; /* also for errors: the call that follows finds out which */
        if (count == 0) {
            errno = ETIMEDOUT;
            return 0;
        }
        if (errno != EINTR && errno != EAGAIN)
            return 0;
    }
}

/* Whether all of the bytes were written to a file or to standard output. */
static int write_all(int fd, const char *bytes, size_t size)
{
    while (size > 0) {
        ssize_t done = write(fd, bytes, size);
        if (done > 0) {
            bytes += done;
            size -= (size_t)done;
        } else if (done == 0) {
            errno = EIO;
            return 0;
        } else if (errno == EAGAIN || errno == EWOULDBLOCK) {
            if (!ready(fd, POLLOUT))
                return 0;
        } else if (errno != EINTR) {
            return 0;
        }
    }
    return 1;
}

int fail(int code, const char *details, const char *format, ...)
{
    static char message[MESSAGE_BYTES], text[MESSAGE_BYTES * 3];
    va_list arguments;
    if (first_error.at != NULL)
        return EXIT_FAILURE;
    va_start(arguments, format);
    vsnprintf(message, sizeof message, format, arguments);
    va_end(arguments);
    for (char *c = message; *c != '\0'; c++) /* a path may hold anything; JSON may not */
        if (*c == '"' || *c == '\\' || (unsigned char)*c < ' ' || (unsigned char)*c > '~')
            *c = '?';
    int size = snprintf(text, sizeof text,
                        "{\"cniVersion\":\"%s\",\"code\":%d,\"msg\":\"%s\",\"details\":\"%s\"}\n",
                        version[0] ? version : DEFAULT_VERSION, code, message, details);
    first_error = (struct json){text, (size_t)size};
    return EXIT_FAILURE;
}

static void put_u32(char *at, uint32_t value)
{
    for (int i = 0; i < 4; i++)
        at[i] = (char)(value >> (24 - 8 * i));
}

static uint32_t get_u32(const char *at)
{
    uint32_t value = 0;
    for (int i = 0; i < 4; i++)
        value = value << 8 | (unsigned char)at[i];
    return value;
}

/* ---- the request ---- */

static enum verb verb_of(const char *command)
{
    int verb = 0;
    while (verb < UNKNOWN && strcmp(command, VERBS[verb]) != 0)
        verb++;
    return (enum verb)verb;
}

static int64_t timeout_ms(enum verb verb)
{
    const long longest = verb == VERSION || verb == CHECK ? PATIENCE_MS : TIMEOUT_MS;
    const char *text = getenv("WEAVEIPAM_CNI_TIMEOUT_MS");
    char *end;
    long value = text == NULL ? 0 : strtol(text, &end, 10);
    return value > 0 && *end == '\0' && value < longest ? value : longest;
}

/* Whether a variable was added to the request's environment. */
static int add_variable(const char *variable)
{
    size_t size = strlen(variable) + 1;
    char *end = request + HEAD_BYTES + environ_bytes;
    if (size > ENVIRON_BYTES_MAX - environ_bytes)
        return 0;
    memmove(end + size, end, input_bytes); /* the input follows, if it is there already */
    memcpy(end, variable, size);
    environ_bytes += size;
    return 1;
}

/* Whether the container's network namespace is the one that this program runs in: the host's. */
static int is_own_namespace(const char *path)
{
    struct stat theirs, ours;
    if (path == NULL || stat(path, &theirs) != 0 || stat("/proc/self/ns/net", &ours) != 0)
        return 0;
    return theirs.st_dev == ours.st_dev && theirs.st_ino == ours.st_ino;
}

/* Whether the environment fitted into the request: the CNI variables, and what only this program can know. */
static int gather_environment(void)
{
    for (char **variable = environ; *variable != NULL; variable++)
        if (strncmp(*variable, "CNI_", 4) == 0 && !add_variable(*variable))
            return 0;
    return !is_own_namespace(getenv("CNI_NETNS")) || add_variable("WEAVEIPAM_NETNS=host");
}

/* Whether standard input was read to its end; errno is EFBIG when it is too long. */
static int gather_input(void)
{
    char *input = request + HEAD_BYTES + environ_bytes;
    for (;;) {
        if (!ready(STDIN_FILENO, POLLIN))
            return 0;
        ssize_t count = read(STDIN_FILENO, input + input_bytes, INPUT_BYTES_MAX + 1 - input_bytes);
        if (count == 0)
            return 1;
        if (count < 0 && errno != EINTR && errno != EAGAIN && errno != EWOULDBLOCK)
            return 0;
        if (count > 0)
            input_bytes += (size_t)count;
        if (input_bytes > INPUT_BYTES_MAX) {
            errno = EFBIG;
            return 0;
        }
    }
}

/* What the program itself reads of the configuration; all absent if the input is not a JSON object. */
static struct json cni_version, ipam_socket, ipam_resolv_conf, ipam_skip_dad, prev_result;
/* Whether the program is called as a plugin of its own in the list, and not for addresses. */
static int is_chained;
/* Whether it is called as the main plugin. */
static int is_main;

/* The network configuration.  It moves when a variable is added. */
static struct json network(void)
{
    return (struct json){request + HEAD_BYTES + environ_bytes, input_bytes};
}

static void scan_input(void)
{
    static const char *const OUTER[] = {"cniVersion", "ipam", "type", "prevResult"};
    static const char *const INNER[] = {"socket", "resolvConf", "skipDad"};
    struct json outer[4], inner[3];
    if (!json_members(network(), 4, OUTER, outer))
        return;
    cni_version = outer[0];
    prev_result = outer[3];
    if (json_members(outer[1], 3, INNER, inner)) {
        ipam_socket = inner[0];
        ipam_resolv_conf = inner[1];
        ipam_skip_dad = inner[2];
    }
    is_chained = outer[1].at == NULL && json_is(outer[2], "weaveipam");
    is_main = json_is(outer[2], "weaveipam-veth");
}

/*
 * Makes the request one of `ptp`, by a member that overrides `type`; whether that fitted.
 *
 * The main plugin needs the same gateways and routes as `ptp`, and daemons of all releases know those.
 */
static int ask_as_ptp(void)
{
    static const char TYPE[] = ",\"type\":\"ptp\"}";
    size_t size = json_unclosed(network());
    if (size + strlen(TYPE) > INPUT_BYTES_MAX)
        return 0;
    memcpy(request + HEAD_BYTES + environ_bytes + size, TYPE, strlen(TYPE));
    input_bytes = size + strlen(TYPE);
    return 1;
}

/* Finds the version for error messages; an invalid one is ignored. */
static void choose_version(void)
{
    static const char LIKELY[] = "0123456789.+-abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
    if (json_string(cni_version, version, sizeof version) <= 0 || version[strspn(version, LIKELY)] != '\0')
        version[0] = '\0';
}

/* Whether the socket's path is one that a socket can have. */
static int choose_socket(void)
{
    int size = json_string(ipam_socket, socket_path, sizeof socket_path);
    if (size != 0)
        return size > 0;
    const char *path = getenv("WEAVEIPAM_CNI_SOCKET");
    if (path == NULL || path[0] == '\0')
        path = DEFAULT_SOCKET;
    if (strlen(path) >= sizeof socket_path)
        return 0;
    strcpy(socket_path, path);
    return 1;
}

/* ---- name resolution ---- */

/* Reads a whole regular file and ends it with NUL; the result says why it cannot be read, or is NULL. */
static const char *read_text(const char *path, char *to, size_t room)
{
    /* Not blocking: the path may name a pipe. */
    int fd = open(path, O_RDONLY | O_NONBLOCK | O_NOCTTY | O_CLOEXEC);
    if (fd < 0)
        return strerror(errno);
    struct stat file;
    const char *problem = NULL;
    size_t size = 0;
    ssize_t count = 1;
    if (fstat(fd, &file) != 0 || !S_ISREG(file.st_mode))
        problem = "it is not a regular file";
    while (problem == NULL && count != 0) {
        count = read(fd, to + size, room - size);
        if (count < 0 && errno != EINTR)
            problem = strerror(errno);
        else if (count > 0 && (size += (size_t)count) == room)
            problem = "it exceeds 32 KiB";
    }
    close(fd);
    if (problem == NULL && memchr(to, '\0', size) != NULL)
        problem = "it contains NUL bytes: save it as UTF-8 text";
    to[problem == NULL ? size : 0] = '\0';
    return problem;
}

/*
 * Adds the file that ipam.resolvConf names, or why it cannot be read; whether that fitted into the request.
 *
 * The path is one of this host.  The daemon may run in a container, where it is another file or none.
 */
static int gather_resolv_conf(void)
{
    static char path[4096], variable[sizeof RESOLV_CONF + RESOLV_CONF_BYTES_MAX];
    int size = json_string(ipam_resolv_conf, path, sizeof path);
    if (size == 0)
        return 1;
    strcpy(variable, RESOLV_CONF);
    const char *problem = "its path is too long";
    if (size > 0)
        problem = read_text(path, variable + strlen(RESOLV_CONF), RESOLV_CONF_BYTES_MAX + 1);
    if (problem != NULL)
        snprintf(variable, sizeof variable, "WEAVEIPAM_RESOLV_CONF_ERROR=%s", problem);
    return add_variable(variable);
}

/* ---- behind the main plugin ---- */

/* Finds the host's end of the pod's veth pair, as ptp reports it; whether there is one. */
static int find_host_interface(char *name, size_t room)
{
    static const char *const RESULT[] = {"interfaces"}, *const INTERFACE[] = {"name", "sandbox"};
    struct json interfaces, one = {NULL, 0}, told[2];
    if (!json_members(prev_result, 1, RESULT, &interfaces))
        return 0;
    while ((one = json_next(interfaces, one)).at != NULL)
        if (json_members(one, 2, INTERFACE, told) && told[1].size <= strlen("\"\""))
            return json_string(told[0], name, room) > 0;
    return 0;
}

/* As a plugin behind `ptp` in the list: prints the result unchanged, and needs no daemon; the exit status. */
static int finish_interface(enum verb verb)
{
    char host_interface[16];
    const char *interface = getenv("CNI_IFNAME");
    if (verb != ADD)
        return EXIT_SUCCESS;
    if (prev_result.at == NULL)
        return fail(BAD_CONFIG, "place it behind the main plugin, or give it as the type of ipam",
                    "the plugin weaveipam without ipam needs the result of another plugin");
    if (interface != NULL && find_host_interface(host_interface, sizeof host_interface) &&
        !settle(getenv("CNI_NETNS"), interface, host_interface))
        return fail(TRY_LATER, "try again", "%s has lost an IPv6 address", host_interface);
    return write_all(STDOUT_FILENO, prev_result.at, prev_result.size) ? EXIT_SUCCESS : EXIT_FAILURE;
}

/* ---- the call ---- */

static int connect_to_daemon(void)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    memcpy(address.sun_path, socket_path, strlen(socket_path) + 1);
    int fd = socket(AF_UNIX, SOCK_STREAM, 0);
    if (fd < 0)
        return -1;
    /* Not blocking, so that a daemon whose queue is full cannot hold this program beyond its time. */
    if (fcntl(fd, F_SETFL, O_NONBLOCK) != 0 ||
        connect(fd, (struct sockaddr *)&address, sizeof address) != 0) {
        int error = errno;
        close(fd);
        errno = error;
        return -1;
    }
    return fd;
}

static int send_request(int fd, size_t size)
{
    for (size_t sent = 0; sent < size;) {
        ssize_t count = send(fd, request + sent, size - sent, MSG_NOSIGNAL);
        if (count >= 0)
            sent += (size_t)count;
        else if (errno == EAGAIN || errno == EWOULDBLOCK) {
            if (!ready(fd, POLLOUT))
                return 0;
        } else if (errno != EINTR)
            return 0;
    }
    return 1;
}

static int receive(int fd, char *to, size_t size)
{
    for (size_t received = 0; received < size;) {
        if (!ready(fd, POLLIN))
            return 0;
        ssize_t count = recv(fd, to + received, size - received, 0);
        if (count > 0)
            received += (size_t)count;
        else if (count == 0) {
            errno = ECONNRESET;
            return 0;
        } else if (errno != EINTR && errno != EAGAIN && errno != EWOULDBLOCK)
            return 0;
    }
    return 1;
}

/* One attempt: the reply's status and its text in `reply`; or -1 and errno. */
static int exchange(size_t *reply_bytes)
{
    char head[HEAD_BYTES];
    int status = -1, fd = connect_to_daemon();
    if (fd < 0)
        return -1;
    /* A daemon that is too busy answers without reading: its reply is there though sending failed. */
    int sent = send_request(fd, HEAD_BYTES + environ_bytes + input_bytes);
    int error = errno;
    if ((sent || error == EPIPE || error == ECONNRESET) && receive(fd, head, sizeof head)) {
        uint32_t told = get_u32(head + 4), size = get_u32(head + 8);
        errno = EPROTO;
        if (memcmp(head, "wip1", 4) == 0 && told <= AGAIN && size <= sizeof reply &&
            receive(fd, reply, size)) {
            *reply_bytes = size;
            status = (int)told;
        }
    } else if (!sent) {
        errno = error;
    }
    error = errno;
    close(fd);
    errno = status == AGAIN ? EBUSY : error;
    return status == AGAIN ? -1 : status;
}

/* ---- the result ---- */

static int print_versions(void)
{
    char text[256];
    int size = snprintf(text, sizeof text,
                        "{\"cniVersion\":\"%s\",\"supportedVersions\":[" SUPPORTED_VERSIONS "]}\n",
                        version[0] ? version : NEWEST_VERSION);
    return write_all(STDOUT_FILENO, text, (size_t)size) ? EXIT_SUCCESS : EXIT_FAILURE;
}

/* Handles a call that the daemon did not answer, for the reason in errno; the exit status. */
static int without_daemon(enum verb verb)
{
    static const char *const REMEDY = "start weaveipam agent on this node, then try again";
    int error = errno;
    switch (verb) {
    case VERSION:
        return print_versions();
    case DEL:
        if (spool(socket_path, request, HEAD_BYTES + environ_bytes + input_bytes))
            return EXIT_SUCCESS;
        return fail(TRY_LATER, "free some disk space or repair the directory, then try again",
                    "the daemon cannot be reached, and spool beside %s cannot record the deletion: %s",
                    socket_path, strerror(errno));
    case STATUS:
        return fail(NOT_AVAILABLE, REMEDY, "the daemon cannot be reached at %s: %s", socket_path,
                    strerror(error));
    case UNKNOWN:
        return fail(BAD_ENVIRONMENT, "one of ADD, DEL, CHECK, GC, STATUS, VERSION",
                    "CNI_COMMAND=%s is not a CNI command", getenv("CNI_COMMAND"));
    default:
        return fail(TRY_LATER, REMEDY, "the daemon did not answer at %s: %s", socket_path, strerror(error));
    }
}

/* How long to try again after an error. */
static int64_t patience_ms(enum verb verb, int error)
{
    switch (verb) {
    case ADD:
        return TIMEOUT_MS;
    case GC:
        return PATIENCE_MS;
    case CHECK: /* a runtime checks all its pods, one after the other */
    case STATUS: /* a daemon that is only busy can serve an ADD, which waits longer */
        return error == EBUSY || error == EAGAIN ? PATIENCE_MS : 0;
    default:
        return 0;
    }
}

/*
 * Whether a CHECK passes because the daemon cannot judge it now.  Then the main plugin's checks decide alone.
 *
 * A pod keeps its addresses while the daemon is away, and CRI-O has each pod replaced whose CHECK fails.
 */
static int passes_unjudged(enum verb verb, int status, struct json answer)
{
    uint32_t code = 0;
    if (verb != CHECK || prev_result.at == NULL)
        return 0;
    return status < 0 || (json_u32(json_member(answer, "code"), &code) && code == TRY_LATER);
}

int ask_daemon(enum verb verb, struct json *answer)
{
    int64_t started_ms = now_ms();
    for (;;) {
        size_t size = 0;
        int status = exchange(&size), error = errno;
        *answer = (struct json){reply, size};
        int64_t next_ms = now_ms() + PAUSE_MS;
        if (status < 0 && next_ms < deadline_ms && next_ms < started_ms + patience_ms(verb, error)) {
            pause_ms(PAUSE_MS);
            continue;
        }
        if (passes_unjudged(verb, status, *answer)) {
            answer->size = 0;
            return EXIT_SUCCESS;
        }
        if (status == EXIT_SUCCESS && verb == ADD)
            keep_advertised_routes(network(), *answer);
        if (status > 0 && first_error.at == NULL)
            first_error = *answer;
        errno = error;
        return status < 0 ? without_daemon(verb) : status;
    }
}

int release_addresses(void)
{
    struct json answer;
    for (char *variable = request + HEAD_BYTES; variable < network().at; variable += strlen(variable) + 1)
        if (strcmp(variable, "CNI_COMMAND=ADD") == 0)
            strcpy(variable, "CNI_COMMAND=DEL");
    deadline_ms = now_ms() + timeout_ms(DEL);
    return ask_daemon(DEL, &answer);
}

/* Whether standard input was there at all.  Closed standard descriptors would be given to the socket. */
static int hold_standard_descriptors(void)
{
    int input = fcntl(STDIN_FILENO, F_GETFD) != -1;
    int fd;
    do
        fd = open("/dev/null", O_RDWR);
    while (fd >= 0 && fd <= STDERR_FILENO);
    if (fd >= 0)
        close(fd);
    return input;
}

static int serve(void)
{
    const char *command = getenv("CNI_COMMAND");
    int input_given = hold_standard_descriptors();
    signal(SIGPIPE, SIG_IGN);
    if (command == NULL || command[0] == '\0') {
        fputs("weaveipam: CNI plugin for IP address management, started by container runtimes\n"
              "CNI protocol versions supported: 0.1.0, 0.2.0, 0.3.0, 0.3.1, 0.4.0, 1.0.0, 1.1.0\n",
              stderr);
        return EXIT_SUCCESS;
    }
    enum verb verb = verb_of(command);
    deadline_ms = now_ms() + timeout_ms(verb);

    if (!gather_environment())
        return fail(BAD_ENVIRONMENT, "shorten CNI_ARGS or CNI_PATH", "the CNI_ variables exceed %d bytes",
                    ENVIRON_BYTES_MAX);
    /* VERSION must not need any input; what there is may name a version and a socket. */
    errno = EBADF;
    if ((!input_given || !gather_input()) && verb != VERSION)
        return fail(IO_FAILURE, "the runtime must send the network configuration", "standard input: %s",
                    errno == EFBIG ? "more than 1 MiB" : strerror(errno));
    if (input_bytes > INPUT_BYTES_MAX)
        input_bytes = 0;

    scan_input();
    choose_version();
    if (is_chained && verb < VERSION)
        return finish_interface(verb);
    if (!choose_socket())
        return fail(BAD_CONFIG, "correct ipam.socket or WEAVEIPAM_CNI_SOCKET",
                    "the socket's path exceeds %d bytes or contains NUL", SOCKET_BYTES - 1);
    if (is_main && !ask_as_ptp())
        return fail(IO_FAILURE, "shorten the network configuration", "standard input: more than 1 MiB");
    if (verb == ADD && !is_main && json_is_true(ipam_skip_dad))
        skip_detection(getenv("CNI_NETNS"));
    if (verb == ADD && !gather_resolv_conf())
        return fail(BAD_ENVIRONMENT, "shorten CNI_ARGS or the file",
                    "the CNI_ variables and the file of ipam.resolvConf exceed %d bytes", ENVIRON_BYTES_MAX);
    memcpy(request, "wip1", 4);
    put_u32(request + 4, (uint32_t)environ_bytes);
    put_u32(request + 8, (uint32_t)input_bytes);
    if (is_main && verb < VERSION)
        return main_plugin(verb, network(), version, socket_path);
    struct json answer;
    int status = ask_daemon(verb, &answer);
    if (status != EXIT_SUCCESS)
        return status;
    return write_all(STDOUT_FILENO, answer.at, answer.size) ? EXIT_SUCCESS : EXIT_FAILURE;
}

int main(void)
{
    int status = serve();
    if (status != EXIT_SUCCESS)
        write_all(STDOUT_FILENO, first_error.at, first_error.size);
    return status;
}
