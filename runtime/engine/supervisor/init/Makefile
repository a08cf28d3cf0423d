# The programs are committed, so that a build needs no C compiler. They were built by gcc 12.2.0 of Debian 12;
# a test rebuilds the one for its architecture and compares it.
OUT = .
CFLAGS = -Os -Wall -Wno-parentheses -static -nostdlib -ffreestanding -fno-pic -no-pie -fno-stack-protector \
	-fno-asynchronous-unwind-tables -fno-ident -s -Wl,--build-id=none,-z,noseparate-code,-z,noexecstack,-n

all: $(OUT)/init-amd64 $(OUT)/init-arm64

$(OUT)/init-amd64: init.c ../../session/helper/bare.h
	x86_64-linux-gnu-gcc $(CFLAGS) -fcf-protection=none -o $@ $<

$(OUT)/init-arm64: init.c ../../session/helper/bare.h
	aarch64-linux-gnu-gcc $(CFLAGS) -mno-outline-atomics -o $@ $<
