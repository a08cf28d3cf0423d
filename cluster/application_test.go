package cluster

import (
	"maps"
	"slices"
	"strings"
	"testing"
)

func TestApplicationOverImage(t *testing.T) {
	words := strings.Fields
	server := Application{Entrypoint: words("entry"), Command: words("serve -v")}
	for _, c := range []struct {
		image, own Application
		want       string
	}{
		{server, Application{}, "entry serve -v"},
		{server, Application{Command: words("check")}, "entry check"},
		{server, Application{Entrypoint: words("other")}, "other"},
		{server, Application{Entrypoint: words("other"), Command: words("x")}, "other x"},
		{server, Application{Entrypoint: []string{""}, Command: words("x")}, "x"},
		{Application{Entrypoint: []string{""}, Command: words("x")}, Application{}, "x"},
		{Application{}, Application{Command: words("sh")}, "sh"},
		{Application{Command: words("sh -c x")}, Application{}, "sh -c x"},
		{Application{Command: words("/bin/bash")}, Application{}, ""},
		{Application{Command: words("/sbin/init")}, Application{}, ""},
	} {
		if got := strings.Join(c.own.Over(c.image).Args(), " "); got != c.want {
			t.Errorf("%+v over %+v runs %q, not %q", c.own, c.image, got, c.want)
		}
	}
}

func TestApplicationChanges(t *testing.T) {
	a := Application{Command: []string{"x"}, Env: map[string]string{"A": "1", "B": "2"}, User: "u"}
	b := Application{
		Entrypoint: []string{"y"}, Env: map[string]string{"A": "3", "C": ""}, WorkDir: "/w", StopSignal: "INT",
	}
	for _, pair := range [][2]Application{{a, b}, {b, a}, {a, {}}} {
		set, removed := EnvChanges(pair[0].Env, pair[1].Env)
		got := MergeEnv(pair[0].Env, set)
		maps.DeleteFunc(got, func(name, _ string) bool { return slices.Contains(removed, name) })
		if !maps.Equal(got, pair[1].Env) {
			t.Errorf("got %+v, not %+v", got, pair[1].Env)
		}
	}
	if hidden := a.WithoutSecrets(); hidden.Check() == nil || !slices.Equal(a.Environment(), []string{"A=1", "B=2"}) {
		t.Errorf("hiding the values of %+v gives %+v", a, hidden)
	}
}

func TestApplicationCheck(t *testing.T) {
	for text, want := range map[string]int{
		"": 15, "SIGQUIT": 3, "winch": 28, "SYS": 31, "9": 9, "SIGRTMIN+3": 37, "RTMAX-1": 63, "0": 0, "65": 0, "X": 0,
	} {
		if got := (Application{StopSignal: text}).Signal(); got != want {
			t.Errorf("signal %q is %d, not %d", text, got, want)
		}
	}
	for _, bad := range []Application{
		{WorkDir: "srv"},
		{User: "a:"},
		{StopSignal: "X"},
		{Command: []string{"\x00"}},
		{Env: map[string]string{"A=secret": ""}},
		{Env: map[string]string{"A": strings.Repeat("secret", maxApplication)}},
	} {
		if err := bad.Check(); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%.40v: %v", bad, err)
		}
	}
}
