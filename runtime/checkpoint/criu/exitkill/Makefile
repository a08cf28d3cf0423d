# The libraries are checked in, so that building vzcluster needs no C compiler. They were built with gcc 12.2.0 of Debian 12.
# A test rebuilds the one for its architecture and compares them. They link no C library, because CRIU has already loaded one.
OUT = .
CFLAGS = -Os -Wall -shared -fPIC -nostdlib -fno-stack-protector -fno-asynchronous-unwind-tables -fno-ident -s \
	-Wl,--build-id=none,-z,noseparate-code,-z,noexecstack,-z,norelro

all: $(OUT)/exitkill-amd64 $(OUT)/exitkill-arm64

$(OUT)/exitkill-amd64: exitkill.c
	x86_64-linux-gnu-gcc $(CFLAGS) -o $@ $<

$(OUT)/exitkill-arm64: exitkill.c
	aarch64-linux-gnu-gcc $(CFLAGS) -o $@ $<
