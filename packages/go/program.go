package ottla

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync"
)

// embedded is the program for this machine, and digest names it; the module for it sets both.
var (
	embedded []byte
	digest   string
)

// program gives the path of the program, which goes to the user's cache once. OTTLA_PROGRAM names another one.
var program = sync.OnceValues(func() (string, error) {
	if named := os.Getenv("OTTLA_PROGRAM"); named != "" {
		return named, nil
	}
	if embedded == nil {
		return "", fmt.Errorf("this module of ottla has no program for %s on %s: use its Docker image, or WSL on Windows", runtime.GOOS, runtime.GOARCH)
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	folder := filepath.Join(cache, "ottla", digest)
	path := filepath.Join(folder, "ottla")
	if found, err := os.Stat(path); err == nil && found.Size() == int64(len(embedded)) {
		return path, nil
	}
	if err := os.MkdirAll(folder, 0o755); err != nil {
		return "", err
	}
	// Tests run side by side: each sees the whole file or none.
	begun, err := os.CreateTemp(folder, "ottla")
	if err != nil {
		return "", err
	}
	_, err = begun.Write(embedded)
	if err == nil {
		err = begun.Chmod(0o700)
	}
	if closed := begun.Close(); err == nil {
		err = closed
	}
	if err == nil {
		err = os.Rename(begun.Name(), path)
	}
	return path, err
})
