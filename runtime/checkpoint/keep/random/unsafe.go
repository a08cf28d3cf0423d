package random

import (
	"encoding/binary"
	"os"
	"path"
	"strings"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// This file finds the generators that Reseed can only name. These need no entry, because they ask the kernel for each
// number: arc4random of glibc 2.36 and later, and with it libevent, Unbound and chrony; libsodium; MIT Kerberos; APR;
// NSD. The getrandom of glibc 2.41 and of Go keeps its state in droppable pages, which no checkpoint has.

// unsafeFiles has the name of a generator by the file that contains it, without ".so" and what follows.
var unsafeFiles = map[string]string{
	"libjvm": "Java", "libfreebl3": "NSS", "libfreeblpriv3": "NSS", "libwolfssl": "wolfSSL",
	"libmbedcrypto": "Mbed TLS", "libbotan": "Botan", "libsqlite3": "SQLite's random()", "tor": "Tor",
	"mariadbd": "UUID_SHORT()", "mysqld": "UUID_SHORT()", "haproxy": "HAProxy's uuid()",
	"dnsmasq": "DNS query IDs", "squid": "DNS query IDs",

	// These draw random bytes in advance. Earlier versions of BIND have a generator of their own.
	"node": "Node.js", "libnode": "Node.js", "libisc": "BIND's query IDs", "libcares": "c-ares's query IDs",

	// Debian links each server to its checking program.
	"redis-server": redis, "redis-check-rdb": redis, "valkey-server": redis, "valkey-check-rdb": redis,
}

const redis = "Redis's ACL GENPASS"

// splitLibrary returns "libcrypto" and ".3" for libcrypto.so.3. A version before ".so" is dropped.
func splitLibrary(file string) (library, version string) {
	library, version, _ = strings.Cut(path.Base(strings.TrimSuffix(file, proc.Deleted)), ".so")
	if strings.HasPrefix(library, "lib") {
		library, _, _ = strings.Cut(library, "-")
	}
	return library, version
}

// unsafeLibrary names a mapped file that keeps random bytes or a generator in a form that this package does not know.
func unsafeLibrary(file string) string {
	library, version := splitLibrary(file)
	switch library {
	case "libcrypto":
		if isKnown := strings.HasPrefix(version, ".3") || strings.HasPrefix(version, ".1.1"); !isKnown {
			return openSSL
		}
	case "libgnutls":
		if !strings.HasPrefix(version, ".30") {
			return gnuTLS
		}
	}
	return unsafeFiles[library]
}

// arc4random names the generator of OpenBSD if an anchor is its state of ChaCha, which begins a page of its own. libbsd
// has it, and so have many portable programs. Most of those that link libbsd never use it.
func arc4random(w *window, anchor int64) string {
	isChaCha := w.word(0) == gnuTLSAnchor && w.word(wordSize) == chachaSecond
	if isChaCha && anchor%int64(os.Getpagesize()) == 0 {
		return "arc4random"
	}
	return ""
}

// holdsGcrypt reports whether a mapping holds the variables of libgcrypt.
func holdsGcrypt(m proc.Mapping) bool {
	library, _ := splitLibrary(m.Name)
	return m.Writable() && library == "libgcrypt"
}

// gcryptNonces names gcry_create_nonce if the variables of libgcrypt show that the process has called that
// function. It hashes a buffer again and again, whereas the library's other random numbers depend on the clock. The
// file alone says nothing, because libsystemd links it on Debian 12.
func (s *search) gcryptNonces(variables span) string {
	const zeroInitialized = 8 << 10 // bytes of variables behind the mapping
	data := make([]byte, min(variables.end-variables.start+zeroInitialized, chunkSize))
	n, _ := s.memory.ReadAt(data, variables.start)
	integer := func(at int) uint32 { return binary.NativeEndian.Uint32(data[at:]) }
	// The buffer is followed by the process that has seeded it, and by a flag that says so.
	for at := 8; at+8 <= n; at += 4 {
		endsBuffer := integer(at-8) > 1<<16 && integer(at-4) > 1<<16
		if endsBuffer && integer(at) == s.pid && integer(at+4) == 1 {
			return "libgcrypt's nonces"
		}
	}
	return ""
}
