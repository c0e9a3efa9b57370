package directory

import (
	"io"
	"os"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/host/fstree"
)

// movedNotice is whyMoved with the partition's name, so that only that partition takes the path again. Earlier releases
// wrote whyMoved alone.
func movedNotice(name string) string { return whyMoved + "\nPartition: " + name }

func isMovedNotice(text string) bool {
	name, ok := strings.CutPrefix(text, movedNotice(""))
	return text == whyMoved || ok && !strings.ContainsAny(name, " \n")
}

// readNotice returns the text of the fence at f's path. It reports false for any other file, and never reveals its
// contents. A crash can leave the notice empty or zeroed.
func readNotice(f files) (text string, ok bool) {
	if info, err := os.Lstat(f.notice()); err != nil || !info.Mode().IsRegular() {
		return "", false
	}
	file, _, err := fstree.OpenRegular(f.notice())
	if err != nil {
		return "", false
	}
	defer file.Close()
	content, err := io.ReadAll(io.NewSectionReader(file, 0, maxNoticeBytes))
	if err != nil {
		return "", false
	}
	if strings.Trim(string(content), "\x00") == "" {
		return "", len(content) < maxNoticeBytes
	}
	text = strings.TrimSuffix(string(content), "\n")
	ok = isMovedNotice(text)
	for _, format := range []string{whyFrozen, whyPending, whyClosed, whyArriving, whyRescued} {
		before, after, _ := strings.Cut(format, "%s")
		ok = ok || strings.HasPrefix(text, before+f.data) && strings.HasSuffix(text, after) &&
			!strings.Contains(text, "\n")
	}
	if !ok {
		return "", false
	}
	return text, true
}
