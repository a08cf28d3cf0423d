package confine

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// structOf returns the struct that t holds, or nil.
func structOf(t reflect.Type) reflect.Type {
	for t != nil && slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map}, t.Kind()) {
		t = t.Elem()
	}
	if t == nil || t.Kind() != reflect.Struct {
		return nil
	}
	return t
}

func TestEveryRequestFieldIsClassified(t *testing.T) {
	table := requestFields()
	var check func(reflect.Type)
	check = func(typ reflect.Type) {
		if typ = structOf(typ); typ == nil {
			return
		}
		class := table[typ]
		for field := range typ.Fields() {
			switch {
			case slices.Contains(strings.Fields(class.anyone), field.Name):
				if field.Type.Kind() == reflect.Map && structOf(field.Type) != nil {
					t.Errorf("%s.%s is a map of structs, which walk does not enter", typ, field.Name)
				}
				check(field.Type)
			case field.Type == reflect.TypeFor[cluster.Spec](): // the table of settings classifies it
			case field.IsExported() && class.operators[field.Name] == "" && class.admins[field.Name] == "":
				t.Errorf("decide who may set %s.%s, and add it to requestFields", typ, field.Name)
			}
		}
	}
	for _, s := range setting.All() {
		if s.Access.Scope == setting.ProjectScope || s.ByValue {
			check(s.Kind.Type)
		}
	}
	for _, info := range api.Routes() {
		if least, _ := info.Access.LeastRoles(); least != "" && least != cluster.RoleAdmin {
			check(reflect.TypeOf(info.Request))
		}
	}
}

func TestUnclassifiedFieldsAreRefused(t *testing.T) {
	p := &policy{caller: rpc.Caller{User: "ann", Role: cluster.RoleOperator}}
	if err := p.CheckRequest(&struct{ New int }{1}); api.CodeOf(err) != api.CodeDenied {
		t.Errorf("got %v", err)
	}
}

func TestSettingsWithoutRoleAreRefused(t *testing.T) {
	p := &policy{caller: rpc.Caller{User: "olga", Role: cluster.RoleOperator}}
	if err := p.checkSetting(&setting.Setting{Key: "new"}, 0, 1); api.CodeOf(err) != api.CodeDenied {
		t.Errorf("got %v", err)
	}
}

// A response type is reviewed with its number of fields, so that a new field needs another review.
func TestEveryResponseIsReviewed(t *testing.T) {
	reviewed := map[string]int{
		"Status": 21, "Identity": 6, "Operation": 42, "Container": 94, "Setting": 13, "ContainerSummary": 14,
		"Created": 10, "Process": 7, "Stats": 23, "UsageReport": 5, "MonthRecord": 16,
		"RootReply": 1, "FilesReply": 1, "UsageHistory": 3, "Disk": 14, "EventPage": 4, "Beancounter": 7,
		"Template": 12, "Project": 21, "Volume": 15, "StoragePool": 9, "Network": 11,
		"Certificate": 5, "LoginLink": 3, "Backup": 12, "BackupTarget": 8, "BackupSchedule": 14,
		"FirewallDrops": 2, "Schedule": 12, "SettingText": 3, "Changes": 3,
		"Account": 10, "PasswordChanged": 1, "TOTPSeed": 3, "APIToken": 6,
	}
	for _, info := range api.Routes() {
		typ := structOf(reflect.TypeOf(info.Response))
		if _, least := info.Access.LeastRoles(); least == "" || typ == nil {
			continue
		}
		// A limit is a number that the user has chosen, so a new one needs no review.
		fields := slices.DeleteFunc(reflect.VisibleFields(typ), func(f reflect.StructField) bool {
			_, isLimit := reflect.TypeFor[cluster.Limits]().FieldByName(f.Name)
			return f.Anonymous || isLimit && typ == reflect.TypeFor[api.Container]()
		})
		if reviewed[typ.Name()] != len(fields) {
			t.Errorf("%s: check that FilterResponse hides what a project's user must not see, then record %q: %d,",
				info.Route, typ.Name(), len(fields))
		}
	}
}

func TestHandlerGetsTheCheckedContainer(t *testing.T) {
	s := state.NewState()
	digest := "sha256:" + strings.Repeat("0", 64)
	for _, c := range []state.Command{
		state.PutTemplate{Template: cluster.Template{Name: "tiny", Digest: digest}},
		state.CreateContainers{
			Specs: []cluster.Container{{Spec: cluster.Spec{Template: "tiny", Limits: setting.Defaults().Limits}}},
			Items: []state.NewContainer{{Name: "web", Waits: true}},
		},
	} {
		var err error
		if s, _, err = s.Apply(c); err != nil {
			t.Fatal(err)
		}
	}
	caller := rpc.Caller{User: "olga", Role: cluster.RoleOperator}
	r := httptest.NewRequestWithContext(rpc.WithCaller(t.Context(), caller), http.MethodPost, "/", nil)
	r.SetPathValue("ct", "web")
	got := ""
	Wrap(api.RouteReinstall, func() *state.State { return s },
		func(_ http.ResponseWriter, r *http.Request) { got = r.PathValue("ct") })(httptest.NewRecorder(), r)
	if got != "101" {
		t.Errorf("the handler looks up %q, which a rename can give to another container", got)
	}
}

func TestScriptsAndHostsAreHidden(t *testing.T) {
	p := &policy{caller: rpc.Caller{User: "vic", Role: cluster.RoleViewer}}
	c := api.Container{Scripts: cluster.Scripts{"start": {Text: "secret"}}}
	for _, value := range []any{
		api.RemovedHost{Containers: []api.Container{c}},
		api.OrphanList{Orphans: []api.Orphan{{Record: api.OwnerRecord{Settings: &c}}}},
	} {
		filtered, _ := p.FilterResponse(value, nil)
		if text, _ := json.Marshal(filtered); strings.Contains(string(text), "secret") {
			t.Errorf("%T shows the text of a script", value)
		}
	}
	if text := p.filterText(`the address 10.0.0.1 is taken by host "secret"; choose another`); strings.Contains(text,
		"secret") {
		t.Errorf("an error names a host: %s", text)
	}
}

func TestHostPathsAreHidden(t *testing.T) {
	mounts := []cluster.Mount{{Source: "/srv/secret", Path: "/mnt"}}
	for text, want := range map[string]string{
		"mkfs.ext4: /var/lib/vzcluster/containers/118/layer.img.new: Cannot create": "mkfs.ext4: " +
			"/(hidden): Cannot create",
		`open "/data/containers/118/rootfs" (/sys/fs/cgroup/a).`: `open "/(hidden)" (/(hidden)).`,
		"stat /data/volumes/v.0123456789ab: gone":                "stat /(hidden): gone",
		"failed to mount /srv/secret/a on /mnt":                  "failed to mount /(hidden) on /mnt",
		"acme/web has no /app/templates/a or /srv/secrets": "acme/web has no " +
			"/app/templates/a or /srv/secrets",
	} {
		if got := hidePaths(text, mounts); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	p := &policy{state: state.NewState, caller: rpc.Caller{User: "ann", Project: "acme", Confined: true}}
	if _, err := p.FilterResponse(nil,
		api.Errorf(api.CodeFailed, "", "open /run/vzcluster/a")); err.Error() != "open /(hidden)" {
		t.Errorf("got %v", err)
	}
}

// The command line chooses the default template by this field.
func TestProjectUsersLearnOfMixedKernels(t *testing.T) {
	var p policy
	p.caller.Confined = true
	if !p.filterStatus(api.Status{MixedKernels: true}).MixedKernels {
		t.Error("the status of a project's user lacks MixedKernels")
	}
}
