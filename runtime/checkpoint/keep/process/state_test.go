package process

import (
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/sys/formatversion/formattest"
)

func TestPinnedThreadsFindCPUsOnAnyHost(t *testing.T) {
	for name, c := range map[string]struct {
		from, to      []int
		threads, want [][]int
	}{
		"the same CPUs":      {[]int{0, 1, 2}, []int{0, 1, 2}, [][]int{{2}, {0, 1}}, [][]int{{2}, {0, 1}}},
		"more CPUs":          {[]int{2, 3}, []int{0, 1, 2, 3}, [][]int{{2}, {3}}, [][]int{{2}, {3}}},
		"another cpuset":     {[]int{4, 5, 6}, []int{8, 9, 10}, [][]int{{4}, {5, 6}}, [][]int{{8}, {9, 10}}},
		"a cpuset with some": {[]int{0, 1}, []int{1, 2}, [][]int{{0}, {1}}, [][]int{{1}, {2}}},
		"fewer CPUs":         {[]int{0, 1, 2, 3}, []int{0, 1}, [][]int{{2}, {3}, {0, 2}}, [][]int{{0}, {1}, {0}}},
	} {
		m := newCPUMap(slices.Concat(c.threads...), c.from, c.to)
		for i, cpus := range c.threads {
			if got := m.translate(cpus); !slices.Equal(got, c.want[i]) {
				t.Errorf("%s: %v became %v, want %v", name, cpus, got, c.want[i])
			}
		}
	}
}

func inProcess(text string) string { return `{"processes":[{"pid":1,` + text + `}]}` }
func inFile(text string) string    { return inProcess(`"files":[{"fd":3,` + text + `}]`) }

// invalidImages maps an image to a word of its error.
func invalidImages() map[string]string {
	return map[string]string{
		`{"processes":[`:                             "EOF",
		`{"newer":1}`:                                "unknown field",
		`{"cpus":[-1]}`:                              "CPU number",
		inProcess(`"threads":[{"cpus":[8192]}]`):     "CPU number",
		inProcess(`"threads":[{"ioprio":8192}]`):     "I/O priority",
		inFile(`"peer":{"groups":[70000]}`):          "range",
		inProcess(`"adjustments":[{"value":40000}]`): "range",
		inFile(`"uid":65536`):                        "range",
		inFile(`"options":{"SO_MARK":"AA=="}`):       "unknown",
		inFile(`"interfaces":{"SO_MARK":"lo"}`):      "unknown",
		inFile(`"options":{"IP_OPTIONS":"` + strings.Repeat("A", 4000) + `"}`): "too long",
		inFile(`"groups":[{"group":"10.0.0.1"}]`):                              "membership",
		inFile(`"groups":[{"group":"239.0.0.1","sources":["::1"]}]`):           "membership",
	}
}

func TestInvalidImagesAreRejected(t *testing.T) {
	for image, want := range invalidImages() {
		err := stateImage.Decode(strings.NewReader(image), new(state))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.80s: got %v, want an error with %q", image, err, want)
		}
	}
	if _, err := Load(t.TempDir()); err == nil {
		t.Error("a checkpoint without the image was accepted")
	}
}

func FuzzDecode(f *testing.F) {
	for image := range invalidImages() {
		f.Add(image)
	}
	f.Fuzz(func(_ *testing.T, image string) {
		var s state
		if err := stateImage.Decode(strings.NewReader(image), &s); err == nil {
			pinned := s.pinnedCPUs()
			newCPUMap(pinned, s.CPUs, []int{0}).translate(pinned)
		}
	})
}

func TestReadsTheCheckpointsOfEveryRelease(t *testing.T) {
	formattest.Each(t, "checkpoint", func(t *testing.T, dir string) {
		s, err := stateImage.Read(dir)
		if err != nil {
			t.Fatal(err)
		}
		formattest.Compare(t, stateImage.Path(dir), &s)
	})
}
