package state

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// switchClasses says what a switch does to each field of a Container and of its Limits. A new field belongs in
// "restored", and in FileSettings, if the files of a snapshot may not work with another value.
var switchClasses = map[string]string{
	"restored": "Template Digest Application Hostname Limits.Disk Limits.Files Limits.SoftDisk Limits.SoftFiles " +
		"RootLogin",

	"cannot change": "ID Project UIDBase Created UserData AdoptedFrom Origin RestoredFrom",
	"not a setting": "Host Generation Desired Held Epoch Arrival State Detail DNSSerial NetworkFault DiskFault " +
		"Operation Restarted Lost Pending " +
		"Placement History Preflight GraceMS Snapshots Trashed Backup HasLayer TrashedTick Replaced " +
		"DHCPLeases FormerSpace SavedMemory SavedCPUClass Sleep NextRootLogin Demand ReservedDemand " +
		"OwnVolumes DropsVolumes",
	"may be another container's by now, or is a privilege": "Name Addresses Network NICs Ports Mounts Features " +
		"Scripts MAC DHCP " +
		"Firewall FilterExceptions Disabled",
	"is written into the files at each start and resume": "NameServers SearchDomains",
	"says how the cluster runs it": "Rules Labels OnBoot BootOrder Restart Text HA RPOMS MaxLagMS Limits.RAM " +
		"Limits.Swap Limits.MilliCPU " +
		"Limits.CPUUnits Limits.NetReserved Limits.SoftRAM Limits.CPUCount Limits.CPUMask Limits.NUMANodes " +
		"Limits.PIDs " +
		"Limits.IOWeight Limits.ReadRate Limits.WriteRate Limits.ReadIOPS Limits.WriteIOPS Limits.NetIn " +
		"Limits.NetOut " +
		"Limits.SoftOpenFiles Limits.SoftSockets SleepSettings Storage Remove Expires",
}

// containerFields returns the fields of c by name, with those of its limits instead of the limits.
func containerFields(c *cluster.Container) map[string]reflect.Value {
	fields := map[string]reflect.Value{}
	for part, prefix := range map[any]string{c: "", &c.Spec: "", &c.Status: "", &c.Limits: "Limits."} {
		v := reflect.ValueOf(part).Elem()
		for i := range v.NumField() {
			fields[prefix+v.Type().Field(i).Name] = v.Field(i)
		}
	}
	delete(fields, "Spec")
	delete(fields, "Status")
	delete(fields, "Limits")
	return fields
}

func TestEveryFieldIsClassifiedForSwitch(t *testing.T) {
	var old cluster.Container
	for _, v := range containerFields(&old) {
		fillField(v)
	}
	now := new(cluster.Container).AtSnapshot(&cluster.Snapshot{Digest: old.Digest, Settings: fileSettingsOf(&old)})
	for name, v := range containerFields(now) {
		var classes []string
		for class, names := range switchClasses {
			if slices.Contains(strings.Fields(names), name) {
				classes = append(classes, class)
			}
		}
		restored := reflect.DeepEqual(v.Interface(), containerFields(&old)[name].Interface())
		if len(classes) != 1 {
			t.Errorf("the field %s is in the classes %q; decide whether a switch restores it, and add it to one", name,
				classes)
		} else if restored != (classes[0] == "restored") {
			t.Errorf("the field %s is in the class %q, but a switch restores it: %v", name, classes[0], restored)
		}
	}
}

// fillField gives v a value other than zero.
func fillField(v reflect.Value) {
	switch kind := v.Kind(); {
	case v.Type() == reflect.TypeOf(at(1)):
		v.Set(reflect.ValueOf(at(1)))
	case kind == reflect.Struct:
		for _, field := range v.Fields() {
			fillField(field)
		}
	case kind == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
	case kind == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
	case kind == reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
	case kind == reflect.String:
		v.SetString("x")
	case kind == reflect.Bool:
		v.SetBool(true)
	default:
		v.Set(reflect.ValueOf(1).Convert(v.Type()))
	}
}

func setDisk(s *State, id int, bytes int64) Command {
	limits := s.Container(id).Limits
	limits.Disk = bytes
	return SetContainer{ID: id, Values: cluster.ValuesOf(limits)}
}

func TestSwitchAndCloneRestoreSettings(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), lifeCommands()...)
	s = must(t, s, task("s", cluster.OpSnapshot, cluster.Task{Snapshot: "one"}), EndTask{Operation: "s", At: at(5)})
	then := s.Container(101)
	s = must(t, s, PutTemplate{cluster.Template{Name: "app", Digest: digest("b"), Hosts: []string{"h1"}}},
		task("r", cluster.OpReinstall, cluster.Task{Template: "app"}), EndTask{Operation: "r", At: at(6)},
		setDisk(s, 101, gib),
		SetContainer{ID: 101, Values: cluster.Values{"command": []string{"/serve"}, "hostname": "other"}})
	changed := s.Container(101)

	s = must(t, s, task("w", cluster.OpSwitch, cluster.Task{Snapshot: "one"}))
	if c := must(t, s, EndTask{Operation: "w", Error: "no", At: at(7)}).Container(101); !reflect.DeepEqual(c, changed) {
		t.Errorf("after a failed switch it is\n%+v, want\n%+v", c, changed)
	}
	c := must(t, s, EndTask{Operation: "w", At: at(7)}).Container(101)
	if c.Digest != then.Digest || !reflect.DeepEqual(fileSettingsOf(c), fileSettingsOf(then)) {
		t.Errorf("after the switch it has %+v, want %+v", fileSettingsOf(c), fileSettingsOf(then))
	}

	clone := task("c", cluster.OpClone, cluster.Task{Snapshot: "one"})
	clone.Clone = cluster.Container{
		Spec: cluster.Spec{Name: "two", Limits: changed.Limits, Application: changed.Application},
	}
	want := fileSettingsOf(then)
	want.Hostname = "two"
	if got := fileSettingsOf(
		must(t, s, EndTask{Operation: "w", Error: "no", At: at(7)}, clone).Find("two"),
	); !reflect.DeepEqual(got, want) {
		t.Errorf("the clone of the snapshot has %+v, want %+v", got, want)
	}
}

func TestSwitchToLargerDiskNeedsCapacity(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), addProject("acme", cluster.Quota{Disk: 12 * gib}))
	createDisk := func(project string, bytes int64) Command {
		return CreateContainer{Container: cluster.Container{
			Project: project, Status: cluster.Status{Host: "h1"},
			Spec: cluster.Spec{Template: "deb", Limits: cluster.Limits{RAM: gib, Disk: bytes}},
		}}
	}
	s = must(t, s, createDisk("acme", 10*gib), task("s", cluster.OpSnapshot, cluster.Task{Snapshot: "one"}),
		EndTask{Operation: "s", At: at(5)})
	s = must(t, s, setDisk(s, 101, gib))
	begin := task("w", cluster.OpSwitch, cluster.Task{Snapshot: "one"})
	for want, commands := range map[error][][2]Command{
		cluster.ErrQuota: {{createDisk("acme", 5*gib), begin}, {begin, createDisk("acme", 5*gib)}},
		cluster.ErrNoFit: {{createDisk("", s.Free("h1").Disk), begin}},
	} {
		for _, c := range commands {
			if _, _, err := must(t, s, c[0]).Apply(c[1]); !errors.Is(err, want) {
				t.Errorf("%T after %T returns %v, want %v", c[1], c[0], err, want)
			}
		}
	}
}
