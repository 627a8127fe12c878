// Command exported prints the names that applications can use in the packages of the current module, one per line. .ci/api
// compares them with the list in .ci/exported.
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"log"
	"os"
	"os/exec"
	"slices"
	"strings"
)

// listed is the relevant part of the output of go list.
type listed struct {
	ImportPath, Name, Export string
}

func (p listed) public() bool {
	return p.Name != "main" && !slices.Contains(strings.Split(p.ImportPath, "/"), "internal")
}

func main() {
	names, err := moduleNames()
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(strings.Join(names, "\n"))
}

func list(args ...string) (packages []listed, err error) {
	command := exec.Command("go", append([]string{"list", "-json=ImportPath,Name,Export"}, args...)...)
	command.Stderr = os.Stderr
	out, err := command.Output()
	for decoder := json.NewDecoder(bytes.NewReader(out)); err == nil && decoder.More(); {
		var p listed
		err = decoder.Decode(&p)
		packages = append(packages, p)
	}
	return packages, err
}

func moduleNames() (names []string, err error) {
	all, err := list("./...")
	if err != nil {
		return nil, err
	}
	var public []string
	for _, p := range all {
		if p.public() {
			public = append(public, p.ImportPath)
		}
	}
	compiled, err := list(append([]string{"-export", "-deps"}, public...)...)
	if err != nil {
		return nil, err
	}

	archives := map[string]string{}
	packages := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(archives[path]) })
	for _, p := range compiled {
		archives[p.ImportPath] = p.Export
	}
	for _, path := range public {
		imported, err := packages.Import(path)
		if err != nil {
			return nil, err
		}
		names = append(names, packageNames(imported)...)
	}
	return names, nil
}

// packageNames returns the exported names of a package, with the fields and methods of its types.
func packageNames(p *types.Package) (names []string) {
	for _, name := range p.Scope().Names() {
		object := p.Scope().Lookup(name)
		if !object.Exported() {
			continue
		}
		qualified := p.Name() + "." + name
		names = append(names, qualified)
		if _, isType := object.(*types.TypeName); isType {
			for _, member := range members(object.Type()) {
				names = append(names, qualified+"."+member)
			}
		}
	}
	return names
}

// members returns the exported fields and methods of a type, including promoted ones.
func members(t types.Type) []string {
	names := fields(t)
	if !types.IsInterface(t) {
		t = types.NewPointer(t)
	}
	for method := range types.NewMethodSet(t).Methods() {
		names = append(names, method.Obj().Name())
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return !token.IsExported(name) })
}

func fields(t types.Type) (names []string) {
	if pointer, ok := t.Underlying().(*types.Pointer); ok {
		t = pointer.Elem()
	}
	structure, ok := t.Underlying().(*types.Struct)
	if !ok {
		return nil
	}
	for field := range structure.Fields() {
		names = append(names, field.Name())
		if field.Embedded() {
			names = append(names, fields(field.Type())...)
		}
	}
	return names
}
