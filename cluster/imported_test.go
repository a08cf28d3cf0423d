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

func TestIncompleteImportCannotBeUsed(t *testing.T) {
	c, start := create(101, "h1"), SetDesired{ID: 101, Desired: WantRunning}
	c.Container.Template = ImportedSystemd
	s := must(t, must(t, NewState(), threeHosts()...), PutTemplate{ImportedTemplate(ImportedSystemd)}, c)
	s = must(t, s, addTarget())
	snapshot := BeginTask{Operation: Operation{ID: "t", Kind: OpSnapshot, Container: 101, From: "h1", Generation: 1, Task: &Task{Snapshot: "a"}}}
	complete := must(t, s, ReportData{ID: 101, Created: at(3), Host: "h1"})
	for _, use := range []Command{start, beginBackup("b"), snapshot} {
		refuses(t, s, use, ErrConflict)
		must(t, complete, use)
	}
	if all := (BackupSelector{}); len(s.Backups().Select(all)) != 0 || len(complete.Backups().Select(all)) != 1 {
		t.Error("a schedule must select it only once it has its files")
	}
}
