// Command typecheck fails if a package or one of its dependencies does not type-check for another platform.
//
//	typecheck DIR OS/ARCH...
//
// It reads source and generates no code, so it takes a fraction of the time of a build. It does not link.
package main

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/tools/go/packages"
)

func main() {
	if len(os.Args) < 3 {
		fmt.Fprintln(os.Stderr, "usage: typecheck DIR OS/ARCH...")
		os.Exit(2)
	}
	for _, platform := range os.Args[2:] {
		if err := check(os.Args[1], platform); err != nil {
			fmt.Fprintf(os.Stderr, "typecheck: %s: %v\n", platform, err)
			os.Exit(1)
		}
		fmt.Println("ok", platform)
	}
}

func check(dir, platform string) error {
	goos, goarch, _ := strings.Cut(platform, "/")
	list, err := packages.Load(&packages.Config{
		Mode: packages.LoadAllSyntax, Dir: dir,
		Env: append(os.Environ(), "GOOS="+goos, "GOARCH="+goarch, "CGO_ENABLED=0"),
	}, ".")
	switch {
	case err != nil:
		return err
	case len(list) == 0:
		return errors.New("no package was found")
	case packages.PrintErrors(list) > 0:
		return errors.New("the code does not type-check")
	}
	return nil
}
