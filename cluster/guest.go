package cluster

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// MaxUserData is the size limit of a container's user data in bytes. Every host keeps the data in memory.
const MaxUserData = 64 << 10

// CheckUserData refuses user data that cloud-init would ignore. The error never quotes the data, which is a secret.
func CheckUserData(data string) error {
	starts := []string{"#cloud-config", "#!", "#include", "#cloud-boothook", "#part-handler", "## template: jinja"}
	text := strings.ToLower(strings.TrimSpace(data))
	switch {
	case len(data) > MaxUserData:
		return Refuse(ErrInvalid, "the user data is larger than %s; let it download the rest with #include",
			Bytes(MaxUserData))
	case !utf8.ValidString(data) || strings.Contains(data, "\x00"):
		return Refuse(ErrInvalid, "the user data is not UTF-8 text; decompress it if it is compressed")
	case slices.ContainsFunc(starts, func(start string) bool { return strings.HasPrefix(text, start) }):
	case strings.Contains(text[:min(len(text), 4096)], "mime-version:"): // the test that cloud-init uses
	default:
		return Refuse(ErrInvalid,
			"cloud-init would ignore the user data; start it with a line such as #cloud-config or #!/bin/sh")
	}
	return nil
}

// UserDataDigest returns "sha256:" and the hash of user data in hexadecimal, or "" for no data.
func UserDataDigest(data string) string {
	if data == "" {
		return ""
	}
	return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(data)))
}

// RootLogin holds the SSH keys and the password that root gets in new files. No response includes it.
type RootLogin struct {
	ID   string `json:"id"`             // unique; the files record it, so that they get the login only once
	Keys string `json:"keys,omitempty"` // lines of authorized_keys
	Hash string `json:"hash,omitempty"` // of the password, as in crypt(5)
}

// MaxRootKeys is the size limit of RootLogin.Keys in bytes. Every host keeps the keys in memory.
const MaxRootKeys = 16 << 10

// Check bounds a login, which may come from a backup file.
func (l RootLogin) Check() error {
	switch {
	case len(l.Keys) > MaxRootKeys:
		return Refuse(ErrInvalid, "the SSH keys are larger than %s; add the rest later", Bytes(MaxRootKeys))
	case len(l.ID+l.Hash) > 256 || strings.ContainsAny(l.ID+l.Hash, ":\n"):
		return Refuse(ErrInvalid, "the password hash of root is invalid")
	}
	return nil
}

// DescribeNetworkFault joins faults into the text that the replicated state keeps.
func DescribeNetworkFault(faults []string) string { return Shorten(strings.Join(faults, "; ")) }
