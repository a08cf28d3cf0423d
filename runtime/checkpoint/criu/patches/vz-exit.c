/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only */
/*
 * CRIU is linked with --wrap=exit. Its forks then skip the destructors of the libraries, which cause most page faults
 * of a short-lived fork.
 */
#include <unistd.h>

void __real_exit(int status);
void __wrap_exit(int status);

static pid_t first;

__attribute__((constructor)) static void begin(void)
{
	first = getpid();
}

void __wrap_exit(int status)
{
	if (getpid() == first)
		__real_exit(status);
	_exit(status);
}
