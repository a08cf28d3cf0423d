package runtime

import "testing"

func TestOnlyOpenDatabasesNeedTheMajorNumber(t *testing.T) {
	mounts := []DirMount{{Source: "db", Path: "/db"}, {Source: "files", Path: "/files"}}
	processes := []Process{{Databases: []Database{{Path: "/db/a", Mount: "/db"}, {Path: "/b", Mount: "/"}}}}
	id := Identity{
		Required: true, Volumes: map[string]uint32{"db": 65536, "files": 65600},
		Majors: map[string]uint32{"db": 253, "files": 253}, Databases: VolumeDatabases(processes, mounts),
	}
	older := Identity{Required: true, Volumes: id.Volumes}
	for _, c := range []struct {
		id      Identity
		source  string
		major   uint32
		refused bool
	}{
		{id, "db", 253, false},
		{id, "db", 254, true},
		{id, "files", LoopMajor, false},
		{older, "files", LoopMajor, false},
		{older, "files", 253, true},
	} {
		if err := c.id.CheckMajor(c.source, c.major); (err != nil) != c.refused {
			t.Errorf("%s with the major number %d in %+v: %v", c.source, c.major, c.id, err)
		}
	}
}
