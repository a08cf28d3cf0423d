# The programs are kept beside their source, so that nobody needs a C compiler. They were built by gcc 12.2.0 of Debian 12;
# a test builds the one of its machine again and compares.
OUT = .
CFLAGS = -Os -Wall -Wno-parentheses -static -nostdlib -ffreestanding -fno-pic -no-pie -fno-stack-protector \
	-fno-asynchronous-unwind-tables -fno-ident -s -Wl,--build-id=none,-z,noseparate-code,-z,noexecstack,-n

all: $(OUT)/helper-amd64 $(OUT)/helper-arm64

$(OUT)/helper-amd64: helper.c
	x86_64-linux-gnu-gcc $(CFLAGS) -fcf-protection=none -o $@ $<

$(OUT)/helper-arm64: helper.c
	aarch64-linux-gnu-gcc $(CFLAGS) -mno-outline-atomics -o $@ $<
