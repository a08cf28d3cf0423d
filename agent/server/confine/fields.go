package confine

import (
	"reflect"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// fields classifies the fields of a request type by their Go names. Only administrators may set a field that is not
// listed. The fields of a listed struct are classified in turn.
type fields struct {
	anyone    string            // separated by spaces; CheckRequest may restrict their values
	operators map[string]string // need an operator of the cluster; the value completes "user NAME may not ..."
	admins    map[string]string
}

func requestFields() map[reflect.Type]fields {
	const (
		ctid    = "choose a CTID; use a name"
		migrate = "migrate containers"
	)
	all := func(action, names string) map[string]string {
		m := map[string]string{}
		for name := range strings.FieldsSeq(names) {
			m[name] = action
		}
		return m
	}
	return map[reflect.Type]fields{
		reflect.TypeFor[api.CreateManyRequest](): {anyone: "Containers WaitForCapacity"},
		reflect.TypeFor[api.CreateRequest](): { // checkSpec checks the settings
			anyone:    "Project Chosen UserData RootAccess Start WaitForCapacity Count",
			operators: map[string]string{"ID": ctid, "Host": "choose a host"},
		},

		reflect.TypeFor[api.DryRunRequest](): {anyone: "Assume Check"},
		reflect.TypeFor[api.DryRunStep](): {
			anyone: "RemoveContainer Trash RemoveVolume Container Volume Update",
			admins: all("change networks or projects", "RemoveNetwork RemoveProject Network Project"),
		},

		reflect.TypeFor[api.MountFields](): {anyone: "Bind Volume"},
		// The state overwrites the last five.
		reflect.TypeFor[cluster.Mount](): {anyone: "Volume Path ReadOnly Source Shared Size Device Storage"},
		// checkSpec checks MAC.
		reflect.TypeFor[cluster.NIC]():           {anyone: "Name Network Addresses Index MAC DHCP"},
		reflect.TypeFor[cluster.PublishedPort](): {anyone: "Host Container Proto Count Auto"},
		reflect.TypeFor[cluster.Firewall]():      {anyone: "In Out Rules"},
		reflect.TypeFor[cluster.FirewallRule]():  {anyone: "Action Out Proto First Last Peer"},

		reflect.TypeFor[api.LoginLinkRequest](): {anyone: "User"}, // package auth lets only administrators name another
		reflect.TypeFor[api.PasswordLogin]():    {anyone: "User Password Code Device"},
		reflect.TypeFor[api.OIDCStartRequest](): {anyone: "RedirectURI"},
		reflect.TypeFor[api.OIDCLogin]():        {anyone: "OIDCStartRequest Verifier State Code"},
		reflect.TypeFor[api.PasswordChange]():   {anyone: "Old New"},
		reflect.TypeFor[api.TOTPRequest]():      {anyone: "Password Seed Code"},
		reflect.TypeFor[api.APITokenRequest]():  {anyone: "TTL"}, // the state limits it

		reflect.TypeFor[api.ActionRequest]():    {anyone: "Wait Force Now Grace Keep Volumes IfTrashed"},
		reflect.TypeFor[api.RestoreRequest]():   {anyone: "Name"},
		reflect.TypeFor[api.TaskRequest]():      {anyone: "Wait"},
		reflect.TypeFor[api.FailoverRequest]():  {anyone: "TaskRequest Force"},
		reflect.TypeFor[api.SnapshotRequest]():  {anyone: "TaskRequest Name Text Memory MaxDowntimeMS"},
		reflect.TypeFor[api.SwitchRequest]():    {anyone: "TaskRequest DiscardMemory SkipVolumes"},
		reflect.TypeFor[api.ReinstallRequest](): {anyone: "TaskRequest Template Keep RootAccess"},
		reflect.TypeFor[api.CustomizeRequest](): {anyone: "Passwords Keys TimeZone Check RootAccess"},
		reflect.TypeFor[api.RootAccess]():       {anyone: "SSHKeys Password"},
		reflect.TypeFor[api.CloneRequest](): {
			anyone: "TaskRequest Name Hostname IP Labels Snapshot Start MountFields MountDel Storage Remove Expires " +
				"Ports",
			operators: map[string]string{"ID": ctid},
		},
		reflect.TypeFor[api.ClonesRequest](): {
			anyone:    "Clone Count Memory Restart MaxDowntimeMS",
			operators: map[string]string{"Host": "choose a host", "Project": "clone into another project"},
		},
		reflect.TypeFor[api.TemplateCreateRequest](): {
			anyone: "Name Snapshot", admins: all("make a template without a name", "Nameless"),
		},

		reflect.TypeFor[api.VolumeRequest](): {
			anyone: "Name Project MultiWriter Size Storage", operators: map[string]string{"Host": "choose a host"},
			admins: map[string]string{"Source": "create a volume from a directory of a host"},
		},
		reflect.TypeFor[api.VolumeResizeRequest](): {anyone: "Size Delta"},

		reflect.TypeFor[api.BackupRequest](): {
			anyone: "Target Containers Labels All", operators: all("back up the cluster's state", "Cluster"),
		},
		reflect.TypeFor[api.BackupRemoveRequest]():  {anyone: "Target IDs"},
		reflect.TypeFor[api.BackupVerifyRequest]():  {operators: all("verify a backup target", "Target ReadData")},
		reflect.TypeFor[api.BackupRestoreRequest](): {anyone: "Target RestoreOptions"},
		reflect.TypeFor[cluster.RestoreOptions](): { // Trust gives no rights
			anyone:    "Name Project Network IP Unbind Replace Start NoScripts Trust Storage",
			operators: all("choose a host", "Host"),
		},

		reflect.TypeFor[api.MigrateRequest](): {
			operators: all(migrate, "To Mode MaxDowntimeMS CheckOnly Force Storage"),
		},
		reflect.TypeFor[api.CollectRequest]():   {operators: all("delete copies of templates", "OlderMS DryRun")},
		reflect.TypeFor[api.HostStateRequest](): {operators: all("change the state of a host", "State")},
		reflect.TypeFor[api.PlanRequest](): {
			operators: all(migrate, "DryRun Offline Max Parallel Save Partial Imbalance Steps"),
			admins:    map[string]string{"Park": "power off hosts", "Hook": "run hooks", "Hosts": "maintain hosts"},
		},
	}
}

// checkFields refuses a value of a request type that differs from base in a field that the caller may not set.
func (p *policy) checkFields(value, base any) error {
	return p.walk(requestFields(), reflect.ValueOf(value), reflect.ValueOf(base))
}

func (p *policy) walk(table map[reflect.Type]fields, value, base reflect.Value) error {
	switch value.Kind() {
	case reflect.Pointer:
		if !value.IsNil() {
			return p.walk(table, value.Elem(), reflect.Zero(value.Type().Elem()))
		}
	case reflect.Slice:
		for i := range value.Len() {
			if err := p.walk(table, value.Index(i), reflect.Zero(value.Type().Elem())); err != nil {
				return err
			}
		}
	case reflect.Struct:
		class := table[value.Type()]
		for i := range value.NumField() {
			field := value.Type().Field(i)
			v := value.Field(i)
			if !field.IsExported() || unchanged(v, base.Field(i)) {
				continue
			}
			var err error
			switch name := field.Name; {
			case slices.Contains(strings.Fields(class.anyone), name):
				err = p.walk(table, v, base.Field(i))
			case class.operators[name] != "" && p.caller.Confined:
				err = p.deny(class.operators[name])
			case class.operators[name] != "":
			case class.admins[name] != "":
				err = p.deny(class.admins[name])
			default:
				err = p.deny("set the field " + name)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func unchanged(v, base reflect.Value) bool {
	switch v.Kind() {
	case reflect.Pointer:
		if v.IsNil() {
			return true
		}
	case reflect.Slice, reflect.Map:
		if v.Len() == 0 && base.Len() == 0 {
			return true
		}
	}
	return reflect.DeepEqual(v.Interface(), base.Interface())
}
