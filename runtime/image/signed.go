package image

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

// ErrUnsigned marks an archive whose signature is not a good one of a key that is trusted.
var ErrUnsigned = errors.New("its signature is not accepted")

// Verify reads an archive to its end and has gpgv check a detached OpenPGP signature of it, as OpenVZ and most distributions
// publish them, against the keys in a file that `gpg --export` wrote. It returns the fingerprint of the key that has signed. One that
// has expired or was revoked is refused, which gpgv by itself does not do.
func Verify(ctx context.Context, archive io.Reader, signature, keyring string) (fingerprint string, err error) {
	if keyring, err = filepath.Abs(keyring); err != nil { // gpgv would look in its own folder
		return "", err
	}
	var said bytes.Buffer
	gpgv := exec.CommandContext(ctx, "gpgv", "--status-fd", "1", "--keyring", keyring, "--", signature, "-")
	gpgv.Stdin, gpgv.Stderr = archive, &said
	status, err := gpgv.Output()
	if exit := new(exec.ExitError); err != nil && !errors.As(err, &exit) {
		return "", fmt.Errorf("have gpgv check a signature: %w", err)
	}
	good := false
	for line := range strings.Lines(string(status)) {
		switch f := append(strings.Fields(line), "", "", ""); f[1] {
		case "GOODSIG":
			good = true
		case "VALIDSIG":
			fingerprint = f[2]
		case "EXPSIG", "EXPKEYSIG", "REVKEYSIG":
			return "", fmt.Errorf("%w: it or its key %s has expired or was revoked", ErrUnsigned, f[2])
		}
	}
	if err != nil || !good {
		lines := strings.Split(strings.TrimSpace(said.String()), "\n")
		return "", fmt.Errorf("%w: %s", ErrUnsigned, lines[len(lines)-1])
	}
	return fingerprint, nil
}
