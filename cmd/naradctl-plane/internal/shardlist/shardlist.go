// Package shardlist parses the list of an import, as people type it or as a spreadsheet saves it. The package does no
// I/O and does not decode text. The controllers check that the list is complete, and the agents check the directories.
package shardlist

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Shard is one row of a list.
type Shard struct {
	Index           uint32
	Node, Directory string
}

const (
	separators = ",;|\t"
	// maxLine bounds a line, and thereby the text that an error quotes.
	maxLine = 4096
)

// columnNames are the words by which a header names the index, the node and the directory, best first.
var columnNames = [3][]string{
	{"index", "shardindex", "shard", "shardid", "partition", "id"},
	{"node", "nodeid", "nodename", "owner", "host", "hostname"},
	{"directory", "dir", "datadir", "datadirectory", "path", "folder"},
}

// layout says how to read a row.
type layout struct {
	separator rune   // zero detects the separator in each row
	columns   [3]int // the positions of the index, the node and the directory
	width     int
}

// Parse reads rows of the form INDEX NODE DIRECTORY. A header may reorder the columns or add others, and may follow a
// title. Parse never skips a line that could be a shard, because a list without its last shard would look complete.
func Parse(text string) (shards []Shard, err error) {
	format := layout{columns: [3]int{0, 1, 2}, width: 3}
	var title error // why the first line is not a row; a later header makes that line a title
	number := 0
	for line := range strings.SplitSeq(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text), "\n") {
		number++
		line = strings.Trim(line, "\ufeff\x1a") // left by joining files
		content := strings.TrimLeftFunc(line, func(r rune) bool { return isSeparator(r) || r == '"' })
		switch {
		case content == "", content[0] == '#', len(content) == len("sep=;") && strings.HasPrefix(content, "sep="):
			continue
		case len(line) > maxLine:
			return nil, fmt.Errorf("line %d is longer than %d bytes", number, maxLine)
		case !utf8.ValidString(line) || strings.ContainsRune(line, 0):
			return nil, fmt.Errorf("line %d is not UTF-8 text: save the list as CSV or text, in UTF-8", number)
		}
		if header, ok := parseHeader(line); ok {
			format, title = header, nil
			continue
		}
		shard, err := format.parseRow(line)
		switch {
		case err != nil && len(shards) == 0 && mayBeTitle(content):
			if title == nil {
				title = fmt.Errorf("line %d: %w", number, err)
			}
		case title != nil:
			return nil, title
		case err != nil:
			return nil, fmt.Errorf("line %d: %w", number, err)
		case len(shards) == cluster.MaxImportedShards:
			return nil, fmt.Errorf("line %d: one import takes at most %d shards", number, cluster.MaxImportedShards)
		default:
			shards = append(shards, shard)
		}
	}
	if title == nil && len(shards) == 0 {
		return nil, errors.New("the list has no shards: write one line INDEX NODE DIRECTORY for each shard")
	}
	return shards, title
}

func isSeparator(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune(separators, r) }

// mayBeTitle reports whether a line has neither a leading number nor an absolute path.
func mayBeTitle(line string) bool {
	isPath := func(word string) bool { return strings.HasPrefix(strings.TrimLeft(word, `"'`), "/") }
	return !unicode.IsDigit(rune(line[0])) && !slices.ContainsFunc(strings.FieldsFunc(line, isSeparator), isPath)
}

func parseHeader(line string) (header layout, ok bool) {
	header.separator = ' '
	if i := strings.IndexAny(strings.TrimSpace(line), separators); i >= 0 {
		header.separator = rune(strings.TrimSpace(line)[i])
	}
	names, err := split(line, header.separator, 0)
	for i, name := range names {
		words := strings.FieldsFunc(name, func(r rune) bool { return unicode.IsSpace(r) || r == '_' || r == '-' })
		names[i] = strings.ToLower(strings.Join(words, ""))
	}
	for column, known := range columnNames {
		best := slices.IndexFunc(known, func(name string) bool { return slices.Contains(names, name) })
		if best < 0 {
			return header, false
		}
		header.columns[column] = slices.Index(names, known[best])
	}
	if header.width = len(names); header.width == 3 && header.columns == [3]int{0, 1, 2} {
		header.separator = 0 // a header that was typed above generated rows may use another separator
	}
	return header, err == nil
}

// separatorOf returns the separator that follows a row's index. A space stands for any run of spaces and tabs.
func separatorOf(row string) rune {
	rest := strings.TrimLeftFunc(strings.TrimSpace(row), func(r rune) bool { return !isSeparator(r) })
	if next, _ := utf8.DecodeRuneInString(strings.TrimSpace(rest)); isSeparator(next) {
		return next
	}
	return ' '
}

func (l layout) parseRow(line string) (Shard, error) {
	if l.separator == 0 {
		l.separator = separatorOf(line)
	}
	last := 0
	if l.columns[2] == l.width-1 {
		last = l.width // a directory in the last column may contain spaces
	}
	fields, err := split(line, l.separator, last)
	if err != nil {
		return Shard{}, err
	}
	if len(fields) <= slices.Max(l.columns[:]) || len(fields) > l.width {
		return Shard{}, fmt.Errorf("expected %d columns, found %d in %.200q: write INDEX NODE DIRECTORY, and quote a "+
			"path that contains the separator", l.width, len(fields), line)
	}
	index, err := strconv.ParseUint(fields[l.columns[0]], 10, 32)
	if err != nil {
		return Shard{}, fmt.Errorf("the index %.40q is not a whole number from 0: write INDEX NODE DIRECTORY, or "+
			"name the columns in a header with those words", fields[l.columns[0]])
	}
	shard := Shard{uint32(index), fields[l.columns[1]], cluster.CleanDirectory(fields[l.columns[2]])}
	if err := cluster.ValidateNodeID(cluster.NodeID(shard.Node)); err != nil {
		return Shard{}, err
	}
	return shard, cluster.ValidateDirectory(shard.Directory)
}

// closingQuotes includes the quotes that word processors substitute.
var closingQuotes = map[rune]string{'"': `"`, '\'': `'`, '“': "”", '‘': "’"}

// split returns a line's fields, without a trailing comment and trailing empty fields. If spaces separate the fields,
// the field with the number last, counted from 1, takes the rest of the line. encoding/csv would not do: that package
// knows neither runs of spaces, nor single quotes, nor trailing comments.
func split(line string, separator rune, last int) (fields []string, err error) {
	ends := func(r rune) bool { return r == separator || separator == ' ' && unicode.IsSpace(r) }
	padding := func(r rune) bool { return unicode.IsSpace(r) && (r != separator || r == ' ') }
	for {
		if line = strings.TrimLeftFunc(line, padding); line == "" || startsComment(line) {
			break
		}
		var field string
		first, size := utf8.DecodeRuneInString(line)
		quote, quoted := closingQuotes[first]
		if quoted {
			if field, line, err = unquote(line[size:], quote); err != nil {
				return nil, err
			}
		}
		end := len(line)
		for i, r := range line {
			if ends(r) && (separator != ' ' || len(fields)+1 != last) ||
				unicode.IsSpace(r) && startsComment(line[i+utf8.RuneLen(r):]) {
				end = i
				break
			}
		}
		bare := strings.TrimSpace(line[:end])
		if quoted && bare != "" {
			return nil, fmt.Errorf("%.40q follows a closing quote: quote the whole value", bare)
		}
		fields, line = append(fields, field+bare), strings.TrimPrefix(line[end:], string(separator))
	}
	for len(fields) > 0 && fields[len(fields)-1] == "" {
		fields = fields[:len(fields)-1]
	}
	return fields, nil
}

// startsComment requires a space after the "#", so that a path such as "/data/shard #1" stays whole.
func startsComment(text string) bool { return strings.HasPrefix(text, "# ") }

// unquote splits text at its closing quote. A doubled quote stands for the quote itself, as in CSV.
func unquote(text, quote string) (value, rest string, err error) {
	for {
		part, after, closed := strings.Cut(text, quote)
		if !closed {
			return "", "", fmt.Errorf("the closing %s is missing", quote)
		}
		if !strings.HasPrefix(after, quote) {
			return value + part, after, nil
		}
		value, text = value+part+quote, after[len(quote):]
	}
}
