// Package simplestreams lists and downloads the container images of a simplestreams server, the kind that Incus and LXD
// use. The server's index is trusted as far as its connection is; it provides the checksums of all files.
//
// The one rule for callers: use a downloaded file only if Download has succeeded.
package simplestreams

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
)

// DefaultServer is the server that Incus calls "images".
const DefaultServer = "https://images.linuxcontainers.org"

const (
	maxIndex = 64 << 20    // bytes of one JSON file
	maxStall = time.Minute // without data from the server
)

// Image is the newest version of a container image.
type Image struct {
	Name         string   `json:"name"` // its shortest alias
	Aliases      []string `json:"aliases"`
	Architecture string   `json:"architecture"`
	Description  string   `json:"description"`
	Version      string   `json:"version"` // starts with the date of the build, as in 20250131_05:24
	Root         File     `json:"root"`    // a root file system, or a unified image
}

// File is a file on the server.
type File struct {
	Type   string `json:"ftype"`
	Path   string `json:"path"`
	SHA256 string `json:"sha256"`
	Size   int64  `json:"size"` // bytes
	// Holds says what a unified image contains: "virtual-machine", or else a container.
	Holds string `json:"combined_type,omitempty"`
}

type product struct {
	Aliases  string `json:"aliases"`
	Arch     string `json:"arch"`
	OS       string `json:"os"`
	Release  string `json:"release"`
	Title    string `json:"release_title"`
	Variant  string `json:"variant"`
	Versions map[string]struct {
		Items map[string]File `json:"items"`
	} `json:"versions"`
}

// Server is the URL of a server.
type Server string

// String returns the URL without its password.
func (s Server) String() string {
	u, err := url.Parse(string(s))
	if err != nil {
		return "with an invalid URL"
	}
	return u.Redacted()
}

// Images returns the container images for all architectures, sorted by name.
func (s Server) Images(ctx context.Context) ([]Image, error) {
	var index struct {
		Streams map[string]struct {
			DataType string `json:"datatype"`
			Path     string `json:"path"`
		} `json:"index"`
	}
	if err := s.readJSON(ctx, "streams/v1/index.json", &index); err != nil {
		return nil, err
	}
	var all []Image
	for _, stream := range index.Streams {
		if stream.DataType != "image-downloads" {
			continue
		}
		var list struct {
			Products map[string]product `json:"products"`
		}
		if err := s.readJSON(ctx, stream.Path, &list); err != nil {
			return nil, err
		}
		for _, p := range list.Products {
			if image, ok := p.newest(); ok {
				all = append(all, image)
			}
		}
	}
	slices.SortFunc(all, func(a, b Image) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Architecture, b.Architecture),
			cmp.Compare(b.Version, a.Version))
	})
	return all, nil
}

// newest returns the last version of a product that has a container image.
func (p product) newest() (Image, bool) {
	aliases := strings.FieldsFunc(p.Aliases, func(r rune) bool { return r == ',' })
	if len(aliases) == 0 {
		return Image{}, false
	}
	image := Image{
		Name: slices.MinFunc(aliases, func(a, b string) int { return len(a) - len(b) }), Aliases: aliases,
		Architecture: cmp.Or(map[string]string{"x86_64": "amd64", "aarch64": "arm64"}[p.Arch], p.Arch),
		Description: strings.TrimSpace(p.OS + " " + cmp.Or(p.Title, p.Release) + " " + strings.TrimSuffix(p.Variant,
			"default")),
	}
	for _, version := range slices.Backward(slices.Sorted(maps.Keys(p.Versions))) {
		// An archive comes before squashfs, which has no ACLs and needs another program.
		for _, kind := range []string{"root.tar.xz", "squashfs", "incus_combined.tar.gz", "lxd_combined.tar.gz"} {
			for _, f := range p.Versions[version].Items {
				if f.Type == kind && f.Holds != "virtual-machine" {
					image.Version = version
					image.Root = f
					return image, true
				}
			}
		}
	}
	return Image{}, false
}

func (s Server) readJSON(ctx context.Context, path string, to any) error {
	return s.get(ctx, path, func(body io.Reader) error {
		if err := json.NewDecoder(io.LimitReader(body, maxIndex)).Decode(to); err != nil {
			return fmt.Errorf("it is not a simplestreams index: %w", err)
		}
		return nil
	})
}

// Download writes a file to w, and verifies its size and checksum.
func (s Server) Download(ctx context.Context, f File, w io.Writer) error {
	return s.get(ctx, f.Path, func(body io.Reader) error {
		if f.SHA256 == "" {
			return errors.New("the index has no checksum for it")
		}
		sum := sha256.New()
		n, err := io.Copy(io.MultiWriter(w, sum), io.LimitReader(body, f.Size+1))
		if err != nil {
			return err
		}
		if n != f.Size || !strings.EqualFold(hex.EncodeToString(sum.Sum(nil)), f.SHA256) {
			return errors.New("its size or SHA-256 checksum differs from the index; try again later")
		}
		return nil
	})
}

// get calls read with the content of a file of the server.
func (s Server) get(ctx context.Context, path string, read func(io.Reader) error) error {
	base, err := url.Parse(string(s))
	if err != nil || base.Host == "" || !slices.Contains([]string{"https", "http"}, base.Scheme) {
		return fmt.Errorf("the image server must be a URL such as %s", DefaultServer)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stall := time.AfterFunc(maxStall, func() { cancel(fmt.Errorf("the server sent nothing for %s", maxStall)) })
	defer stall.Stop()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, base.JoinPath(path).String(), nil)
	if err != nil {
		return err
	}
	res, err := (&http.Client{CheckRedirect: checkRedirect}).Do(req)
	if err == nil {
		defer res.Body.Close()
		err = errors.New(res.Status)
		if res.StatusCode == http.StatusOK {
			err = read(watched{res.Body, stall})
		}
	}
	if failed := new(url.Error); errors.As(err, &failed) {
		err = failed.Err
	}
	if err != nil {
		return fmt.Errorf("failed to download %s: %w", req.URL.Redacted(), err)
	}
	return nil
}

func checkRedirect(req *http.Request, via []*http.Request) error {
	switch {
	case via[0].URL.Scheme == "https" && req.URL.Scheme != "https":
		return errors.New("the server redirects to an unencrypted URL")
	case len(via) >= 10:
		return errors.New("the server redirects too often")
	}
	return nil
}

// watched is a reader that restarts a timer at each read.
type watched struct {
	io.Reader
	stall *time.Timer
}

func (w watched) Read(p []byte) (int, error) {
	w.stall.Reset(maxStall)
	return w.Reader.Read(p)
}
