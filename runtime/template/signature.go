package template

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"strings"
)

// ErrUnsigned means that an archive has no valid signature from a trusted key.
var ErrUnsigned = errors.New("its signature is not accepted")

// Verify checks a detached OpenPGP signature of an archive with gpgv and returns the fingerprint of the signing key.
// OpenVZ and most distributions publish such signatures. The keyring is a file written by `gpg --export`. Unlike gpgv,
// Verify rejects expired and revoked keys.
func Verify(ctx context.Context, archive io.Reader, signature, keyring string) (fingerprint string, err error) {
	if keyring, err = filepath.Abs(keyring); err != nil { // gpgv resolves a bare name in its own directory
		return "", err
	}
	var output bytes.Buffer
	gpgv := exec.CommandContext(ctx, "gpgv", "--status-fd", "1", "--keyring", keyring, "--", signature, "-")
	gpgv.Stdin = archive
	gpgv.Stderr = &output
	status, err := gpgv.Output()
	if exit := new(exec.ExitError); err != nil && !errors.As(err, &exit) {
		return "", fmt.Errorf("failed to run gpgv: %w", err)
	}
	good := false
	for line := range strings.Lines(string(status)) {
		switch f := append(strings.Fields(line), "", "", ""); f[1] {
		case "GOODSIG":
			good = true
		case "VALIDSIG":
			fingerprint = f[2]
		case "EXPSIG", "EXPKEYSIG", "REVKEYSIG":
			return "", fmt.Errorf("%w: the signature or its key %s has expired or was revoked", ErrUnsigned, f[2])
		}
	}
	if err != nil || !good {
		lines := strings.Split(strings.TrimSpace(output.String()), "\n")
		return "", fmt.Errorf("%w: %s", ErrUnsigned, lines[len(lines)-1])
	}
	return fingerprint, nil
}
