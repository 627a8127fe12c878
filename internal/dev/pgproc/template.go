package pgproc

import (
	"io/fs"
	"os"
	"path/filepath"
	"sync"
)

// template holds the first data directory in memory, because initdb takes over a second of CPU time.
var template struct {
	sync.Mutex
	files []templateFile // parents first
}

type templateFile struct {
	name  string
	isDir bool
	data  []byte
}

// initData creates the data directory of an empty cluster.
func (s *Server) initData() (err error) {
	template.Lock()
	defer template.Unlock()
	if template.files != nil {
		return s.writeData(template.files)
	}
	if err := s.run("initdb", "-D", s.DataDir(), "-U", "postgres", "--auth=trust", "--no-sync", "--encoding=UTF8", "--locale=C"); err != nil {
		return err
	}
	var files []templateFile
	dir := os.DirFS(s.DataDir())
	err = fs.WalkDir(dir, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		file := templateFile{name: name, isDir: entry.IsDir()}
		if !file.isDir {
			file.data, err = fs.ReadFile(dir, name)
		}
		files = append(files, file)
		return err
	})
	if err == nil {
		template.files = files
	}
	return err
}

func (s *Server) writeData(files []templateFile) (err error) {
	for _, file := range files {
		path := filepath.Join(s.DataDir(), file.name)
		if file.isDir {
			err = os.Mkdir(path, 0o700)
		} else {
			err = os.WriteFile(path, file.data, 0o600)
		}
		if err == nil && s.owner != nil {
			err = os.Chown(path, int(s.owner.Uid), int(s.owner.Gid))
		}
		if err != nil {
			return err
		}
	}
	return nil
}
