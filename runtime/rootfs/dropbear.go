package rootfs

import (
	"crypto/ecdh"
	"crypto/ed25519"
	"crypto/rand"
	"math/big"

	"golang.org/x/crypto/ssh"
)

// dropbearKeys creates host keys if Dropbear is installed and has none. Most distributions do not let it make them.
func (p personalizer) dropbearKeys() error {
	if info, err := p.Stat("etc/dropbear"); err != nil || !info.IsDir() {
		return nil
	}
	name := func(kind string) string { return "etc/dropbear/dropbear_" + kind + "_host_key" }
	for _, kind := range []string{"ed25519", "ecdsa", "rsa", "dss"} {
		if _, err := p.Lstat(name(kind)); err == nil {
			return nil
		}
	}

	_, ed, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return err
	}
	ec, err := ecdh.P256().GenerateKey(rand.Reader)
	if err != nil {
		return err
	}
	// Its files have the encoding of RFC 4251: the public key, followed by the private part.
	edFile := ssh.Marshal(struct {
		Kind string
		Pair []byte
	}{ssh.KeyAlgoED25519, ed})
	ecFile := ssh.Marshal(struct {
		Kind, Curve string
		Public      []byte
		Private     *big.Int
	}{ssh.KeyAlgoECDSA256, "nistp256", ec.PublicKey().Bytes(), new(big.Int).SetBytes(ec.Bytes())})
	if err := p.write(name("ecdsa"), ecFile, 0o600); err != nil {
		return err
	}
	return p.write(name("ed25519"), edFile, 0o600)
}
