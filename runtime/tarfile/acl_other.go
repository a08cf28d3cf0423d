//go:build !linux

package tarfile

import "archive/tar"

const posixACLs = false

// AddACLs does nothing, because this system has no POSIX ACLs.
func AddACLs(*tar.Header, string) error { return nil }
