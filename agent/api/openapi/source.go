package openapi

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
)

// source holds what reflection cannot see. Its keys have the form of reflect.Type.String, such as "api.Container".
type source struct {
	comments  map[string]string     // of "pkg.Type" and "pkg.Type.Field"
	constants map[string][]constant // of each string type, in the order of their declaration
	defined   map[string]string     // the type that a type is defined by, as in "type A B"
	routes    map[api.Route]row     // without those that derive from another route
}

type constant struct{ name, value string }

// row is the declaration of a route.
type row struct{ name, comment string }

// readSource parses the packages in dirs.
func readSource(dirs ...string) (*source, error) {
	s := &source{map[string]string{}, map[string][]constant{}, map[string]string{}, map[api.Route]row{}}
	for _, dir := range dirs {
		files, _ := filepath.Glob(filepath.Join(dir, "*.go")) // the pattern is valid
		if len(files) == 0 {
			return nil, fmt.Errorf("%s has no Go files", dir)
		}
		for _, name := range files {
			if strings.HasSuffix(name, "_test.go") {
				continue
			}
			file, err := parser.ParseFile(token.NewFileSet(), name, nil,
				parser.ParseComments|parser.SkipObjectResolution)
			if err != nil {
				return nil, err
			}
			for _, decl := range file.Decls {
				if d, ok := decl.(*ast.GenDecl); ok {
					s.add(file.Name.Name+".", d)
				}
			}
		}
	}
	return s, nil
}

func (s *source) add(pkg string, d *ast.GenDecl) {
	for _, spec := range d.Specs {
		switch spec := spec.(type) {
		case *ast.TypeSpec:
			name := pkg + spec.Name.Name
			s.comments[name] = prose(d.Doc, spec.Doc)
			switch t := spec.Type.(type) {
			case *ast.Ident:
				s.defined[name] = pkg + t.Name
			case *ast.StructType:
				for _, f := range t.Fields.List {
					for _, field := range f.Names {
						s.comments[name+"."+field.Name] = prose(f.Doc, f.Comment)
					}
				}
			}
		case *ast.ValueSpec:
			if len(spec.Values) == 1 {
				s.addValue(pkg, d.Tok, spec)
			}
		}
	}
}

// addValue records a string constant or a route.
func (s *source) addValue(pkg string, keyword token.Token, spec *ast.ValueSpec) {
	name := spec.Names[0].Name
	if call, ok := spec.Values[0].(*ast.CallExpr); ok && strings.HasPrefix(pkg+name, "api.Route") {
		if pattern, ok := literal(call.Args[0]); ok {
			s.routes[api.Route(pattern)] = row{name, spec.Doc.Text()}
		}
	}
	t, typed := spec.Type.(*ast.Ident)
	if value, ok := literal(spec.Values[0]); ok && typed && keyword == token.CONST {
		s.constants[pkg+t.Name] = append(s.constants[pkg+t.Name], constant{name, value})
	}
}

// literal returns the value of a string literal.
func literal(e ast.Expr) (value string, ok bool) {
	text, ok := e.(*ast.BasicLit)
	if !ok || text.Kind != token.STRING {
		return "", false
	}
	value, _ = strconv.Unquote(text.Value) // the parser has checked it
	return value, true
}

// fieldComment returns the comment of a field of the named type.
func (s *source) fieldComment(typeName, field string) string {
	if base := s.defined[typeName]; base != "" {
		typeName = base
	}
	return s.comments[typeName+"."+field]
}

// prose joins comments into one line, in the words of JSON.
func prose(groups ...*ast.CommentGroup) string {
	var words []string
	for _, g := range groups {
		words = append(words, strings.Fields(g.Text())...)
	}
	return strings.NewReplacer("not nil", "present", " nil", " omitted", "nil:", "omitted:", "nil ",
		"omitted ").Replace(strings.Join(words, " "))
}
