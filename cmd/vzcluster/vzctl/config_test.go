package vzctl

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"
)

// Root in a container can write a configuration into its private area, so the host's file must take precedence.
func TestHostConfigTakesPrecedence(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "101.conf"), []byte("host"), 0o600); err != nil {
		t.Fatal(err)
	}
	for source, want := range map[string]bool{
		"/vz/private/101": true, "/vz/private/101/fs": true, "/vz/private/102": false,
	} {
		if got := hostConfig(dir, source); (got != "") != want {
			t.Errorf("%s: %q", source, got)
		}
	}
}

// FuzzConfig checks that readConfig either returns an error or produces no negative limit.
func FuzzConfig(f *testing.F) {
	for _, s := range []string{
		"PHYSPAGES=\"0:1G\"\nIP_ADDRESS=\"10.0.0.1 10.0.0.2\"\n", "# nothing\n\nONBOOT=yes", "RAM=", "=",
		"CPULIMIT=\"-1%\"", "DISKSPACE=\":\"",
		"PRIVVMPAGES=\"9999999999999999:1T\"", "NETIF_ADD=\",,,,\"", "PHYSPAGES=\"0:.\"", "SWAP=\"1e9G\"",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, content string) {
		if _, err := ReadConfig(content); err != nil {
			t.Errorf("it stops an import: %v", err)
		}
		p, err := readConfig(content)
		if err != nil {
			if err.Error() == "" {
				t.Error("the error has no message")
			}
			return
		}
		for key, value := range p.set {
			if v := reflect.ValueOf(value); v.CanInt() && v.Int() < 0 && key != "bootorder" || p.privVMBytes < 0 {
				t.Errorf("%s is %v, and privvmpages %d", key, value, p.privVMBytes)
			}
		}
	})
}
