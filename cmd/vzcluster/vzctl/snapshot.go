package vzctl

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
)

// snapshotArgs holds the options of the snapshot commands. OpenVZ's snapshot ID is the snapshot's name in the cluster.
type snapshotArgs struct {
	id, name, text, output, target string
	skipSuspend                    bool
	mustResume, skipResume         bool
	noHeader                       bool
}

func (t *tool) parseSnapshotArgs(args []string, needID bool) (snapshotArgs, error) {
	var s snapshotArgs
	id := option{name: "id", value: true, set: func(v string) error {
		s.id = strings.ToLower(strings.Trim(v, "{}"))
		if s.id == "" {
			return errors.New("it is empty")
		}
		return nil
	}}
	head := flag("no-header", &s.noHeader)
	head.short = 'H'
	output := stringOption("output", &s.output)
	output.short = 'o'
	err := noArgs(parse(args, []option{
		id, stringOption("uuid", &s.id), stringOption("name", &s.name), stringOption("description", &s.text),
		flag("skip-suspend", &s.skipSuspend), t.ignored("skip-config", "a snapshot never includes the settings", false),
		flag("skip-resume", &s.skipResume), flag("must-resume", &s.mustResume), stringOption("target", &s.target),
		head, output,
	}))
	if err == nil && needID && s.id == "" {
		err = fail(codeSyntax, "Error: no snapshot id specified; use --id")
	}
	return s, err
}

func (t *tool) snapshot(ctx context.Context, ct string, args []string) error {
	s, err := t.parseSnapshotArgs(args, false)
	if err != nil {
		return err
	}
	c, err := t.find(ctx, ct)
	if err != nil {
		return err
	}
	if s.id == "" {
		s.id = newUUID()
	}
	r := api.SnapshotRequest{
		Name: s.id, Text: strings.TrimSpace(s.name + " " + s.text), Memory: running(c) && !s.skipSuspend,
	}
	t.printf("Creating snapshot {%s}", s.id)
	if _, err := t.cl.Snapshot(ctx, id(c), r); err != nil {
		return classify(err, codeSnapCreate)
	}
	t.printf("Snapshot {%s} has been successfully created", s.id)
	return nil
}

// newUUID returns a random UUID (RFC 9562, version 4), which OpenVZ uses as a snapshot ID.
func newUUID() string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // it never fails
	b[6] = b[6]&0x0f | 0x40
	b[8] = b[8]&0x3f | 0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}

func (t *tool) snapshotSwitch(ctx context.Context, ct string, args []string) error {
	s, err := t.parseSnapshotArgs(args, true)
	if err != nil {
		return err
	}
	c, err := t.find(ctx, ct)
	if err != nil {
		return err
	}
	known := c.Snapshot(s.id)
	if known == nil {
		return fail(codeSnapSwitch, "Can't find snapshot {%s}", s.id)
	}
	if s.mustResume && !known.Memory {
		return fail(codeSnapSwitch, "Snapshot {%s} has no memory to resume from", s.id)
	}
	if s.skipResume && known.Memory {
		return fail(codeSnapSwitch,
			"Snapshot {%s} includes memory and is always resumed; --skip-resume is not supported", s.id)
	}
	t.printf("Switching to snapshot {%s}", s.id)
	if _, err := t.cl.SwitchSnapshot(ctx, id(c), s.id, api.SwitchRequest{}); err != nil {
		return classify(err, codeSnapSwitch)
	}
	t.printf("Container has been successfully switched to another snapshot")
	return nil
}

func (t *tool) snapshotDelete(ctx context.Context, ct string, args []string) error {
	return t.withSnapshot(ctx, ct, args, codeSnapDelete, func(c api.Container, s snapshotArgs) error {
		t.printf("Deleting CT snapshot {%s}", s.id)
		if _, err := t.cl.DeleteSnapshot(ctx, id(c), s.id); err != nil {
			return err
		}
		t.printf("Snapshot {%s} has been successfully deleted", s.id)
		return nil
	})
}

// snapshotFields returns the columns of snapshot-list.
func snapshotFields() []column[api.Snapshot] {
	braced := func(s api.Snapshot) string { return "{" + s.Name + "}" }
	return []column[api.Snapshot]{
		{"parent_uuid", "PARENT_UUID", 38, func(api.Snapshot) string { return "" }},
		{"current", "C", 1, func(api.Snapshot) string { return "" }},
		{"uuid", "UUID", 38, braced},
		{"id", "UUID", 38, braced},
		{"date", "DATE", 19, func(s api.Snapshot) string { return s.Created.Local().Format("2006-01-02 15:04:05") }},
		{"name", "NAME", 1, func(s api.Snapshot) string { return s.Text }},
		{"description", "DESC", 1, func(s api.Snapshot) string { return s.Text }},
	}
}

// column describes a table column for values of type T.
type column[T any] struct {
	name, head string
	width      int
	value      func(T) string
}

func (t *tool) snapshotList(ctx context.Context, ct string, args []string) error {
	s, err := t.parseSnapshotArgs(args, false)
	if err != nil {
		return err
	}
	if s.output == "" {
		s.output = "parent_uuid,current,uuid,date,name"
	}
	var columns []column[api.Snapshot]
	for _, name := range strings.Split(s.output, ",") {
		i := slices.IndexFunc(snapshotFields(), func(f column[api.Snapshot]) bool { return f.name == name })
		if i < 0 {
			return fail(codeSnapshotsList, "Unknown field: %s", name)
		}
		columns = append(columns, snapshotFields()[i])
	}
	c, err := t.find(ctx, ct)
	if err != nil {
		return err
	}
	line := func(value func(f column[api.Snapshot]) string) {
		var words []string
		for _, f := range columns {
			words = append(words, fmt.Sprintf("%-*s", f.width, api.Printable(value(f))))
		}
		fmt.Fprintln(t.Stdout, strings.TrimRight(strings.Join(words, " "), " "))
	}
	if !s.noHeader {
		line(func(f column[api.Snapshot]) string { return f.head })
	}
	for _, snap := range c.Snapshots {
		if s.id == "" || s.id == snap.Name {
			line(func(f column[api.Snapshot]) string { return f.value(snap) })
		}
	}
	return nil
}
