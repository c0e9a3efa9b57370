package cli

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// maxAnswerBytes bounds the answer to a question.
const maxAnswerBytes = 1024

// interactive reports whether both input and output are terminals.
func interactive(in io.Reader, out io.Writer) bool {
	for _, f := range []any{in, out} {
		file, ok := f.(*os.File)
		if !ok {
			return false
		}
		if info, err := file.Stat(); err != nil || info.Mode()&os.ModeCharDevice == 0 {
			return false
		}
	}
	return true
}

// confirm prompts the user, and fails unless the answer is yes.
func confirm(in io.Reader, out io.Writer, question string) error {
	cmdline.Fprintf(out, "%s [y/N] ", question)
	line, err := bufio.NewReader(io.LimitReader(in, maxAnswerBytes)).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("read the answer: %w", err)
	}
	if a := strings.ToLower(strings.TrimSpace(line)); a != "y" && a != "yes" || len(line) == maxAnswerBytes {
		return withCode(codeError, errors.New("not confirmed; nothing was changed"))
	}
	return nil
}
