/* The parts of `shim.c` that the main plugin uses: errors, and calls to the daemon. */

#ifndef WEAVEIPAM_SHIM_H
#define WEAVEIPAM_SHIM_H

#include "json.h"

enum verb { ADD, DEL, CHECK, GC, STATUS, VERSION, UNKNOWN };

/* Codes of errors; `codes.py` has the table. */
enum {
    INCOMPATIBLE_VERSION = 1,
    BAD_ENVIRONMENT = 4,
    IO_FAILURE = 5,
    BAD_CONFIG = 7,
    BAD_NETNS = 8,
    TRY_LATER = 11,
    NOT_AVAILABLE = 50,
    DIFFERENT = 105,
    NOT_CONNECTED = 106,
};

/* Records an error, and returns the exit status.  If the program fails, it prints the first error. */
__attribute__((format(printf, 3, 4))) int fail(int code, const char *details, const char *format, ...);

/* Passes the call to the daemon, and returns the exit status.  `answer` is valid until the next call. */
int ask_daemon(enum verb verb, struct json *answer);

/* Releases the addresses of an ADD or a DEL, now or through the spool; the exit status. */
int release_addresses(void);

#endif
