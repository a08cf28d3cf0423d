package cluster

import "testing"

// TestImportedDigestsStay guards the digests that containers and backups have recorded.
func TestImportedDigestsStay(t *testing.T) {
	for name, want := range map[string]string{
		ImportedSystemd: "sha256:0a6ba2d7035d2a1460dc565c30bb8bc387095c70f18647fadc08be6c020031fd",
		ImportedSysV:    "sha256:c451c258531897cb3a149333575182cbb987ffc4475723422f6c115ecdb825cf",
		ImportedOther:   "sha256:a5c91f986070df401f1a35ce66def8161b42546461ace528cd5e9ccf0130da85",
	} {
		if got := ImportedTemplate(name).Digest; got != want || ImportedArchive(want) == nil {
			t.Errorf("%s has the digest %s", name, got)
		}
	}
}
