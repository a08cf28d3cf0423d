package templates

import (
	"net/http"
	"os"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime/template"
)

func (tc *Cache) handleRecipes(*http.Request) (any, error) {
	var recipes []api.Recipe
	for _, name := range template.Recipes() {
		recipe := api.NewRecipe(name)
		if message, running := tc.building.Load(name); running {
			recipe.Progress = message.(string)
		}
		recipes = append(recipes, recipe)
	}
	return recipes, nil
}

// handleBuild builds a recipe on this host and imports the archive like an upload. The build ends with its request.
func (tc *Cache) handleBuild(r *http.Request) (any, error) {
	name := r.PathValue("name")
	if err := template.CheckBuild(name, nil); err != nil {
		return nil, api.Errorf(api.CodeUsage, "", "%v", err)
	}
	if _, running := tc.building.LoadOrStore(name, "starting the build"); running {
		return nil, api.Errorf(api.CodeConflict, "wait until it has finished",
			"%s is already building %s", tc.Host, name)
	}
	defer tc.building.Delete(name)

	path, err := template.Build(r.Context(), name, template.BuildOptions{Log: buildLog{tc, name}})
	if err != nil {
		return nil, api.Errorf(api.CodeFailed,
			"check that "+tc.Host+" can reach the distribution's package mirror, or upload an archive", "%v", err)
	}
	archive, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer archive.Close()
	tc.building.Store(name, "preparing the template for migration")
	upload := r.Clone(r.Context())
	upload.Body = archive
	return tc.handleImport(upload)
}

// buildLog keeps the latest message of a build. Each write must be one message.
type buildLog struct {
	cache  *Cache
	recipe string
}

func (l buildLog) Write(message []byte) (int, error) {
	l.cache.building.Store(l.recipe, strings.TrimPrefix(strings.TrimSpace(string(message)), l.recipe+": "))
	return len(message), nil
}
