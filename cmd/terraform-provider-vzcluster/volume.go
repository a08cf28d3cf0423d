package main

import (
	"errors"
	"strconv"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
)

func volumeKind() kind {
	return kind{
		name: "volume", holdsFiles: true,
		attributes: []attribute{
			define("id", asText, output, "PROJECT/NAME"), projectAttribute(),
			fixed("name", asText, required, "the name, unique in its project"),
			define("size", asSize, enforced, "the limit of a volume without a source, such as 10G (0: none)"),
			fixed("source", asText, enforced, "a directory of a host (default: the cluster manages the data)"),
			fixed("host", asText, enforced, "the host that has the source (default: all hosts see it)"),
			fixed("storage", asText, chosen, "the storage pool of a volume without a source (default: the project's)"),
			fixed("many", asBool, enforced, "let several containers write to the volume"),
		},
		check: func(o object) error {
			if o.text("host") != "" && o.text("source") == "" {
				return errors.New("a volume without a source migrates with its container; remove host")
			}
			return nil
		},
		create: func(s step, o object) (object, error) {
			v, err := s.cl.CreateVolume(s, volumeRequest(o))
			return volumeObject(v), err
		},
		read: func(s step, o object) (object, error) {
			v, err := findVolume(s, o)
			return volumeObject(v), err
		},
		update: func(s step, o, changes object) error {
			v, err := findVolume(s, o)
			size, _ := cluster.ParseSize(changes.text("size"))
			if err == nil && changes.has("size") && size != v.Size {
				_, err = s.cl.ResizeVolume(s, o.text("id"), size)
			}
			return err
		},
		remove: func(s step, o object) error { return s.cl.DeleteVolume(s, o.text("id")) },

		creation: func(o object) (api.DryRunStep, error) { return api.DryRunStep{Volume: new(volumeRequest(o))}, nil },
		change: func(_, o, _ object) (api.DryRunStep, error) {
			return api.DryRunStep{Volume: new(volumeRequest(o)), Update: true}, nil
		},
		removal: func(o object) api.DryRunStep { return api.DryRunStep{RemoveVolume: o.text("id")} },
	}
}

func volumeRequest(o object) api.VolumeRequest {
	size, _ := cluster.ParseSize(o.text("size")) // an omitted one is 0
	return api.VolumeRequest{
		Name: o.text("name"), Project: o.text("project"), Source: o.text("source"), Host: o.text("host"),
		MultiWriter: o.on("many"), Size: size, Storage: o.text("storage"),
	}
}

func volumeID(v api.Volume) string { return v.Project + "/" + v.Name }

func findVolume(s step, o object) (api.Volume, error) {
	all, err := s.cl.Volumes(s)
	if err != nil {
		return api.Volume{}, err
	}
	return find(s, o, all, volumeID)
}

func volumeObject(v api.Volume) object {
	if v.Managed() { // these change with a migration or a restore
		v.Source = ""
		v.Host = ""
		v.Storage = cluster.StorageName(v.Storage)
	}
	return object{
		"id": {volumeID(v)}, "project": {v.Project}, "name": {v.Name}, "size": {setting.ExactSize(v.Size)},
		"source": {v.Source}, "host": {v.Host}, "many": {strconv.FormatBool(v.MultiWriter)}, "storage": {v.Storage},
	}
}
