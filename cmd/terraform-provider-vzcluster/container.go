package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cluster/userdata"
	"github.com/vzcluster/vzcluster/cmd/internal/boot"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// actionWait bounds a start or a stop. A first start may have to fetch the template.
const actionWait = api.Duration(10 * time.Minute)

// bootWait bounds a boot, in which cloud-init may install packages.
const bootWait = 15 * time.Minute

func containerKind() kind {
	addresses := define("addresses", asList, output, "the addresses of all interfaces, without prefix lengths")
	addresses.follows = []string{"ip", "nic", "mac", "state"}

	published := define("published", asList, output, "the published ports, with the chosen ones in place of auto")
	published.follows = []string{"publish"}

	userData := fixed("user_data", asText, chosen,
		"text for cloud-init, also from base64gzip; after an import, the state has its digest")
	userData.sensitive = true
	userData.accepts = sameUserData

	keys := define("ssh_keys", asList, optional, "public keys to add to the authorized keys of root")
	keys.onlyAdd = "the key can still log in; delete it from /root/.ssh/authorized_keys in the container"
	password := define("password", asText, optional, "the password of root")
	password.sensitive = true

	return kind{
		name: "container", holdsFiles: true,
		attributes: append(settingAttributes(), addresses, published, userData, keys, password, projectAttribute(),
			define("id", asText, output, "the CTID"),
			define("created", asText, output, "when the container was created"),
			define("host", asText, output, "the container's host at the last refresh"),
			define("state", asText, chosen, "running or stopped; a sleeping container is running"),
			define("restart_on_change", asBool, optional, "restart the container if a change needs that"),
			define("wait", asBool, optional, "after a start, wait for the boot and for cloud-init"),
			define("trash", asBool, optional, "move the container to the trash instead of deleting it"),
		),
		check: checkContainer, create: createContainer, read: readContainer, update: updateContainer,
		remove: func(s step, o object) error {
			_, err := s.cl.Action(s, o.text("id"), "destroy", api.ActionRequest{Now: !o.on("trash"), Wait: actionWait})
			return err
		},

		creation: containerCreation, change: containerChange,
		removal: func(o object) api.DryRunStep {
			return api.DryRunStep{RemoveContainer: o.text("id"), Trash: o.on("trash")}
		},
		omissible: strings.Fields("name hostname description labels env user_data ssh_keys password publish " +
			"firewall nameserver searchdomain volume bind restart_on_change trash wait"),
	}
}

// settingAttributes returns an attribute for each row of the table of settings that has a value.
func settingAttributes() (all []attribute) {
	defaults := setting.Defaults()
	limits := setting.In(cluster.Limits{})
	for _, s := range setting.Where((*setting.Setting).ForCreate) {
		row := *s
		row.Help = cmp.Or(s.NewHelp, s.Help)
		a := attribute{Setting: &row, preset: s.Words(&defaults), sensitive: s.Key == "env"}
		switch {
		case s.Key == "name" || s.Key == "template":
			a.mode = required
		case s.Key == "hostname" || s.Key == "ip" || s.Key == "storage":
			a.mode = chosen
		case s.Access.Scope != setting.ProjectScope || slices.Contains(limits, s):
			a.mode = optional // the project's defaults, an administrator or a mount may set it
		}
		all = append(all, a)
	}
	return all
}

func projectAttribute() attribute {
	return fixed("project", asText, chosen, "the project (default: the user's own, or the default project)")
}

// settingsOf returns the attributes that are settings.
func settingsOf(o object) object {
	o = maps.Clone(o)
	maps.DeleteFunc(o, func(key string, _ []string) bool { return setting.Find(key) == nil })
	return o
}

func createRequest(o object) (api.CreateRequest, error) {
	req := api.CreateRequest{Project: o.text("project"), RootAccess: rootAccess(o)}
	patch, err := parse.All(settingsOf(o))
	if err != nil {
		return req, err
	}
	req.Chosen = patch.UsualLimits()
	if req.Spec, err = patch.Apply(setting.Defaults()); err != nil {
		return req, err
	}
	if data := o.text("user_data"); data != "" {
		req.UserData, err = userdata.Read(strings.NewReader(data))
	}
	return req, err
}

// sameUserData reports whether the state has the wanted text in any encoding, or its digest.
func sameUserData(has, wanted []string) bool {
	text, err := userdata.Unpack(wanted[0])
	if err != nil {
		return false
	}
	old, _ := userdata.Unpack(has[0]) // the cluster has accepted it
	return old == text || has[0] == api.HiddenDigest || has[0] == cluster.UserDataDigest(text)
}

func checkContainer(o object) error {
	switch state := o.text("state"); {
	case o.has("state") && state != "running" && state != "stopped":
		return fmt.Errorf("invalid state %q; use running or stopped", state)
	case state == "running" && o.on("disabled"):
		return errors.New("a disabled container cannot be running")
	}
	_, errRequest := createRequest(o)
	_, errAccess := rootAccess(o).Login()
	return errors.Join(errRequest, errAccess)
}

// containerCreation describes the creation and the first start for a dry run.
func containerCreation(o object) (api.DryRunStep, error) {
	req, err := createRequest(o)
	req.Start = o.text("state") != "stopped" && !req.Disabled
	return api.DryRunStep{Container: &req}, err
}

// containerChange describes a change for a dry run as a replacement, which frees and takes the same resources.
func containerChange(has, o, changes object) (api.DryRunStep, error) {
	next := settingsOf(o)
	next["project"] = o["project"]
	for _, key := range []string{"ip", "nic", "ram", "cpus", "disk", "storage"} { // the cluster may have chosen them
		if !changes.has(key) {
			next[key] = has[key]
		}
	}
	req, err := createRequest(next)
	return api.DryRunStep{RemoveContainer: o.text("id"), Container: &req}, err
}

// createContainer leaves the container stopped, so that Terraform knows it even if its start fails.
func createContainer(s step, o object) (object, error) {
	req, err := createRequest(o)
	if err != nil {
		return nil, err
	}
	ct, err := s.cl.Create(s, req)
	if err != nil {
		return nil, err
	}
	s.warn(ct.Ref(), ct.Notes...)
	delete(o, "ssh_keys") // the host installs them before the first boot
	delete(o, "password")
	if !o.has("state") && !ct.Disabled {
		o["state"] = []string{"running"}
	}
	return containerObject(ct), nil
}

func containerObject(ct api.Container) object {
	o := object{
		"id": {strconv.Itoa(ct.ID)}, "created": {ct.Created.UTC().Format(time.RFC3339Nano)}, "project": {ct.Project},
		"host": {ct.Host}, "state": {string(ct.Desired)}, "user_data": {ct.UserDataDigest}, "addresses": nil,
	}
	if ct.Desired == cluster.WantRunning && ct.State == cluster.Failed {
		o["state"] = []string{string(cluster.Failed)}
	}
	for _, a := range (&cluster.Container{Spec: ct.Spec}).BareAddresses() {
		o["addresses"] = append(o["addresses"], a.String())
	}
	for _, s := range setting.Where((*setting.Setting).ForCreate) {
		o[s.Key] = s.Words(&ct.Spec)
	}
	o["storage"] = []string{cluster.StorageName(ct.Storage)}
	o["published"] = o["publish"]
	return o
}

// getContainer returns a container outside the trash, or errGone.
func getContainer(s step, ref string) (api.Container, error) {
	ct, err := s.cl.Container(s, ref)
	switch {
	case err != nil && api.CodeOf(err) == api.CodeNotFound:
		return ct, errGone
	case err != nil:
		return ct, err
	case !ct.Trashed.IsZero() || ct.Desired == cluster.WantDestroyed:
		return ct, errGone
	}
	return ct, nil
}

// ownContainer returns the container that has the id in o. It fails with errGone if another one has taken the CTID.
func ownContainer(s step, o object) (api.Container, error) {
	if !o.has("id") {
		return api.Container{}, errGone
	}
	ct, err := getContainer(s, o.text("id"))
	if err == nil && o.has("created") && o.text("created") != containerObject(ct).text("created") {
		return ct, errGone
	}
	return ct, err
}

func readContainer(s step, o object) (object, error) {
	ct, err := ownContainer(s, o)
	if errors.Is(err, errGone) && o.has("name") { // a restore in place gives the name to a new CTID
		ct, err = getContainer(s, strings.TrimPrefix(o.text("project")+"/"+o.text("name"), "/"))
		if err == nil && o.has("id") {
			s.warn(ct.Ref(), "it has taken the name of container "+o.text("id")+", and is managed in its place")
		}
	}
	if err != nil {
		return nil, err
	}
	has := containerObject(ct)
	if o.text("user_data") != "" { // a difference would replace the container, although cloud-init has long run
		delete(has, "user_data")
	}
	if !o.has("name") && !ct.HighlyAvailable() { // a configuration that is generated from an import must be valid
		delete(has, "rpo")
		delete(has, "max_lag")
	}
	return has, nil
}

// patchFor returns the patch that gives a container the settings among changes.
func patchFor(ct api.Container, changes object) (setting.Patch, error) {
	words := object{}
	for key, wanted := range settingsOf(changes) {
		if s := setting.Find(key); s.ForSet() {
			if _, err := parse.Diff(s, s.Words(&ct.Spec), wanted, words); err != nil {
				return nil, err
			}
		}
	}
	if words.text("ha") == "false" { // that also resets these, and the API refuses them without it
		delete(words, "rpo")
		delete(words, "max_lag")
	}
	return parse.All(words)
}

// resetLimits gives the limits that were removed from the configuration the defaults of the container's project.
func resetLimits(s step, o, changes object) error {
	p, err := s.cl.Project(s, o.text("project"))
	if err != nil {
		return err
	}
	defaults, err := defaultsIn(p)
	for _, limit := range setting.In(cluster.Limits{}) {
		if changes.has(limit.Key) && !o.has(limit.Key) {
			changes[limit.Key] = limit.Words(&defaults)
		}
	}
	return err
}

func updateContainer(s step, o, changes object) error {
	ct, err := ownContainer(s, o)
	if err != nil {
		return err
	}
	if err := resetLimits(s, o, changes); err != nil {
		return err
	}
	patch, err := patchFor(ct, changes)
	if err != nil {
		return err
	}
	id := o.text("id")
	running := ct.Desired == cluster.WantRunning
	act := func(verb string) error {
		return s.whenUnlocked(func(s step) error { // a repeat of the whole update would not know that it was running
			now, err := s.cl.Action(s, id, verb, api.ActionRequest{Wait: actionWait, Keep: ct.Remove})
			s.warn(ct.Ref(), now.Notes...)
			return err
		})
	}
	stop := changes.text("state") == "stopped"
	mayRestart := running && !stop && o.on("restart_on_change")
	restart := mayRestart && slices.ContainsFunc(setting.All(), func(s *setting.Setting) bool {
		isMount := slices.Contains([]string{"bind", "volume", "unbind"}, s.Key)
		return patch[s.Key] != nil && (isMount || s.Effect == setting.AtNextStart)
	})
	needsStop := stop && ct.Desired != cluster.WantStopped
	if restart || needsStop { // first, because its processes may use the mount points
		if err := act("stop"); err != nil {
			return err
		}
	}
	if len(patch) > 0 {
		var now api.Container
		now, err = s.cl.Set(s, id, api.SetRequest(patch))
		s.warn(ct.Ref(), now.Notes...)
	}

	down := !running || ct.State == cluster.Failed
	needsStart := err == nil && changes.text("state") == "running" && down
	started := restart || needsStart
	if started {
		err = errors.Join(err, act("start")) // a refused change must not leave it stopped
	}
	if err != nil {
		return err
	}

	if started && o.on("wait") {
		if err := waitBooted(s, ct); err != nil {
			return err
		}
	}
	if access := rootAccess(changes); len(access.SSHKeys) > 0 || access.Password != "" {
		return s.cl.Customize(s, id, api.CustomizeRequest{RootAccess: access})
	}
	return nil
}

// waitBooted waits for the boot of a container, and for cloud-init if it has user data.
func waitBooted(s step, ct api.Container) error {
	w := boot.Waiter{Client: s.cl, Sleep: wait.Sleep, Warnf: func(format string, args ...any) {
		s.warn(ct.Ref(), fmt.Sprintf(format, args...))
	}}
	id := strconv.Itoa(ct.ID)
	if err := w.Booted(s, id, bootWait); err != nil || ct.UserDataDigest == "" {
		return err
	}
	return w.CloudInit(s, id)
}

func rootAccess(o object) api.RootAccess {
	return api.RootAccess{SSHKeys: o["ssh_keys"], Password: o.text("password")}
}
