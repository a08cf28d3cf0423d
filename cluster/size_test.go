package cluster

import "testing"

func TestParseBytes(t *testing.T) {
	for in, want := range map[string]int64{
		"0": 0, "1": 1, "512M": 512 << 20, "512m": 512 << 20, "2G": 2 << 30, "1.5G": 3 << 29, "1T": 1 << 40,
		"64K":        64 << 10,
		"1073741824": 1 << 30, "512MB": 512 << 20, "512MiB": 512 << 20, "2GiB": 2 << 30, "1Gi": 1 << 30, "100B": 100,
		".5K": 512,
	} {
		if got, err := ParseBytes(in); err != nil || got != want {
			t.Errorf("ParseBytes(%q) = %d, %v; want %d", in, got, err, want)
		}
	}
	for _, in := range []string{
		"12X", "", "M", "-1G", "1e3", "0x10", "inf", "nan", "1.2.3G", "1 G", "GM", "1i", "+5", "1_0", "99999999999T",
	} {
		if got, err := ParseBytes(in); err == nil {
			t.Errorf("ParseBytes(%q) = %d; want an error", in, got)
		}
	}
	for in, want := range map[string]int64{"1.5": 1536, "2B": 2, "2M": 2 << 20} {
		if got, err := ParseBytesIn(in, 1024); err != nil || got != want {
			t.Errorf("ParseBytesIn(%q, 1024) = %d, %v; want %d", in, got, err, want)
		}
	}
}
