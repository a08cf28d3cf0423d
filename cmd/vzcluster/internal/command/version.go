package command

import (
	"cmp"
	"fmt"
	"runtime"
	"runtime/debug"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// VersionInfo is the output of 'version -o json'.
type VersionInfo struct {
	Version  string        `json:"version"`
	Level    cluster.Level `json:"level"` // the feature level
	Revision string        `json:"revision,omitempty"`
	Modified bool          `json:"modified,omitempty"` // built from a tree with changes
	Go       string        `json:"go"`
	Platform string        `json:"platform"`
}

// version is the version of the package. `make build` sets it with the linker.
var version string

// Version returns the build information of this binary.
func Version() VersionInfo {
	v := VersionInfo{
		Version: cmp.Or(version, "devel"), Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH,
		Level: cluster.CurrentLevel,
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return v
	}
	if version == "" && info.Main.Version != "" && info.Main.Version != "(devel)" {
		v.Version = info.Main.Version
	}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			v.Revision = s.Value
		case "vcs.modified":
			v.Modified = s.Value == "true"
		}
	}
	return v
}

func versionCommand() *cli.Command {
	return &cli.Command{
		Name: "version", Usage: "show the vzcluster version",
		Action: WithEnv(0, 0, func(e *Env, c *cli.Context) error {
			v := Version()
			text := fmt.Sprintf("vzcluster %s %s %s\n", v.Version, v.Go, v.Platform)
			return e.Show(c, v, view.View{Text: text, Names: []string{v.Version}})
		}),
	}
}
