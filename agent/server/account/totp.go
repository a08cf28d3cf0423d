package account

import (
	"bytes"
	"image/png"
	"regexp"
	"strings"
	"time"

	"github.com/pquerna/otp/hotp"
	"github.com/pquerna/otp/totp"

	"github.com/vzcluster/vzcluster/agent/api"
)

// stepSeconds is the lifetime of a code. The other parameters are also those that every authenticator app supports:
// SHA-1 and six digits.
const stepSeconds = 30

// seedPattern matches 160 bits in Base32.
var seedPattern = regexp.MustCompile(`^[A-Z2-7]{32}$`)

// newSeed returns a random seed. An authenticator app shows it under the name account.
func newSeed(account string) (api.TOTPSeed, error) {
	key, err := totp.Generate(totp.GenerateOpts{Issuer: "vzcluster", AccountName: account})
	if err != nil {
		return api.TOTPSeed{}, err
	}
	const pixels = 200
	code, err := key.Image(pixels, pixels)
	if err != nil {
		return api.TOTPSeed{}, err
	}
	var qr bytes.Buffer
	err = png.Encode(&qr, code)
	return api.TOTPSeed{Seed: key.Secret(), URL: key.URL(), QR: qr.Bytes()}, err
}

// stepOf returns the time step of a code, or 0 if the code is wrong or its step is not after used. It accepts the steps
// before and after the current one, because clocks differ.
func stepOf(seed, code string, used int64, now time.Time) int64 {
	current := now.Unix() / stepSeconds
	for step := current + 1; step >= current-1 && step > used; step-- {
		if hotp.Validate(strings.ReplaceAll(code, " ", ""), uint64(step), seed) {
			return step
		}
	}
	return 0
}
