//go:build linux

package template

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// configFile holds the Config in the tree of an OCI image. There the digest covers it, and it reaches every host and
// backup together with the archive.
const configFile = ".vzcluster-image.json"

// Config holds what the configuration of an OCI image says about its application.
type Config struct {
	Entrypoint []string          `json:"entrypoint,omitempty"`
	Command    []string          `json:"command,omitempty"`
	Env        map[string]string `json:"env,omitempty"`
	User       string            `json:"user,omitempty"`
	WorkDir    string            `json:"workdir,omitempty"`
	StopSignal string            `json:"stop_signal,omitempty"`
}

// writeConfig writes the configFile of an image into its tree, unless it would be empty.
func writeConfig(img v1.Image, tree string) error {
	file, err := img.ConfigFile()
	if err != nil {
		return err
	}
	from := file.Config
	c := Config{
		Entrypoint: from.Entrypoint, Command: from.Cmd, Env: map[string]string{}, User: from.User,
		StopSignal: from.StopSignal,
	}
	if from.WorkingDir != "" {
		c.WorkDir = path.Join("/", from.WorkingDir)
	}
	for _, pair := range from.Env {
		if name, value, ok := strings.Cut(pair, "="); ok {
			c.Env[name] = value
		}
	}
	text, err := json.Marshal(c)
	if err != nil || string(text) == "{}" {
		return err
	}
	root, err := os.OpenRoot(tree)
	if err != nil {
		return err
	}
	defer root.Close()
	top, err := root.Stat(".")
	if err == nil {
		err = preparer{Root: root}.put(configFile, string(text))
	}
	if err != nil {
		return err
	}
	return root.Chtimes(".", top.ModTime(), top.ModTime()) // the same image must give the same digest
}

// config reads the configFile, if the tree has one.
func (p preparer) config() error {
	text, err := p.readText(configFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = json.Unmarshal(text, &p.info.Image)
	}
	if err != nil {
		return fmt.Errorf("failed to read /%s: %w", configFile, err)
	}
	return nil
}
