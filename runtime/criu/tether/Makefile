# The libraries are kept beside their source, so that nobody needs a C compiler. They were built by gcc 12.2.0 of Debian 12;
# a test builds the one of its machine again and compares. They name no C library: CRIU's own is there already.
OUT = .
CFLAGS = -Os -Wall -shared -fPIC -nostdlib -fno-stack-protector -fno-asynchronous-unwind-tables -fno-ident -s \
	-Wl,--build-id=none,-z,noseparate-code,-z,noexecstack,-z,norelro

all: $(OUT)/tether-amd64 $(OUT)/tether-arm64

$(OUT)/tether-amd64: tether.c
	x86_64-linux-gnu-gcc $(CFLAGS) -o $@ $<

$(OUT)/tether-arm64: tether.c
	aarch64-linux-gnu-gcc $(CFLAGS) -o $@ $<
