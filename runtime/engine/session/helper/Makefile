# The programs are committed, so that a build needs no C compiler. They were built by gcc 12.2.0 of Debian 12;
# a test rebuilds the one for its architecture and compares it.
OUT = .
CFLAGS = -Os -Wall -Wno-parentheses -static -nostdlib -ffreestanding -fno-pic -no-pie -fno-stack-protector \
	-fno-asynchronous-unwind-tables -fno-ident -s -Wl,--build-id=none,-z,noseparate-code,-z,noexecstack,-n

all: $(OUT)/helper-amd64 $(OUT)/helper-arm64

$(OUT)/helper-amd64: helper.c bare.h
	x86_64-linux-gnu-gcc $(CFLAGS) -fcf-protection=none -o $@ $<

$(OUT)/helper-arm64: helper.c bare.h
	aarch64-linux-gnu-gcc $(CFLAGS) -mno-outline-atomics -o $@ $<
