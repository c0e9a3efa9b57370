package cluster

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// Window is a weekly schedule in the wall-clock time of one time zone. The zero value is always open.
type Window struct {
	// Zone is an IANA time zone name. The caller resolves it, because that depends on the host.
	Zone    string
	periods []period
}

// period starts on each of its days. It extends into the next day if end is greater than minutesPerDay.
type period struct {
	days       [7]bool
	start, end int // minutes since midnight
}

const (
	minutesPerDay = 24 * 60
	maxWindowLen  = 300
)

var (
	hoursPattern     = regexp.MustCompile(`^(\d{1,2}):([0-5]\d)-(\d{1,2}):([0-5]\d)$`)
	separatorPattern = regexp.MustCompile(`\s*([,-])\s*`)
)

// ParseWindow parses "PERIOD[; PERIOD...] [ZONE]", where a period is days, hours or both, for example
// "Mon-Fri 22:00-06:00; Sat,Sun Europe/Berlin". The zone defaults to UTC. Empty text is always open.
// The error has ReasonInvalid.
func ParseWindow(text string) (Window, error) {
	if text == "" {
		return Window{}, nil
	}
	if len(text) > maxWindowLen {
		return Window{}, Invalid("rebalance_window", "must be at most %d bytes, got %d", maxWindowLen, len(text))
	}
	w := Window{Zone: "UTC"}
	parts := strings.Split(separatorPattern.ReplaceAllString(text, "$1"), ";")
	for i, part := range parts {
		p, rest, err := parsePeriod(strings.Fields(part))
		switch {
		case err != nil || len(rest) == 0:
		case len(rest) == 1 && i == len(parts)-1:
			w.Zone = rest[0]
			if _, notDays := parseDays(w.Zone); notDays == nil {
				err = fmt.Errorf("unexpected %q: list the days first, separated by commas", w.Zone)
			}
		default:
			err = fmt.Errorf("unexpected %q: give days, then hours, and one time zone at the end", rest[0])
		}
		if err != nil {
			return Window{}, Invalid("rebalance_window", `%v (example: "Mon-Fri 22:00-06:00 Europe/Berlin")`, err)
		}
		w.periods = append(w.periods, p)
	}
	return w, nil
}

// parsePeriod consumes days and hours, and returns the remaining words.
func parsePeriod(words []string) (p period, rest []string, err error) {
	if len(words) == 0 {
		return p, nil, fmt.Errorf("a period needs days or hours")
	}
	startsWithDigit := func(word string) bool { return word[0] >= '0' && word[0] <= '9' }
	days, hours := "Mon-Sun", "00:00-24:00"
	if !startsWithDigit(words[0]) {
		days, words = words[0], words[1:]
	}
	if len(words) > 0 && startsWithDigit(words[0]) {
		hours, words = words[0], words[1:]
	}
	if p.days, err = parseDays(days); err != nil {
		return p, nil, err
	}
	p.start, p.end, err = parseHours(hours)
	return p, words, err
}

func parseDays(text string) (days [7]bool, err error) {
	for item := range strings.SplitSeq(text, ",") {
		from, to, isRange := strings.Cut(item, "-")
		if !isRange {
			to = from
		}
		first, last := weekday(from), weekday(to)
		if first < 0 || last < 0 {
			return days, fmt.Errorf("%q is not a day or a range of days", item)
		}
		for day := first; day != last; day = (day + 1) % 7 {
			days[day] = true
		}
		days[last] = true
	}
	return days, nil
}

// weekday accepts English names and their prefixes of three or more letters. It returns -1 for anything else.
func weekday(name string) time.Weekday {
	for day := time.Sunday; day <= time.Saturday; day++ {
		if len(name) >= 3 && strings.HasPrefix(strings.ToLower(day.String()), strings.ToLower(name)) {
			return day
		}
	}
	return -1
}

func parseHours(text string) (start, end int, err error) {
	match := hoursPattern.FindStringSubmatch(text)
	if match == nil {
		return 0, 0, fmt.Errorf("hours %q must have the form HH:MM-HH:MM", text)
	}
	number := func(group int) int {
		n, _ := strconv.Atoi(match[group]) // the pattern admits only digits
		return n
	}
	start, end = number(1)*60+number(2), number(3)*60+number(4)
	switch {
	case start >= minutesPerDay || end > minutesPerDay:
		return 0, 0, fmt.Errorf("hours %q must start before 24:00 and end by 24:00", text)
	case start == end:
		return 0, 0, fmt.Errorf("hours %q are empty: use 00:00-24:00 for a whole day", text)
	case end < start:
		end += minutesPerDay
	}
	return start, end, nil
}

// Open reports whether the window contains local, which must be expressed in the window's zone.
func (w Window) Open(local time.Time) bool {
	today, minute := local.Weekday(), local.Hour()*60+local.Minute()
	yesterday := (today + 6) % 7
	for _, p := range w.periods {
		if p.days[today] && minute >= p.start && minute < p.end || p.days[yesterday] && minute+minutesPerDay < p.end {
			return true
		}
	}
	return len(w.periods) == 0
}

// NextChange returns when the window next opens or closes after local, or the zero time if it never does.
func (w Window) NextChange(local time.Time) time.Time {
	// Stepping through real minutes handles daylight saving time, which can skip one week's period entirely.
	const horizon = 15 * minutesPerDay
	open, t := w.Open(local), local.Truncate(time.Minute)
	for i := 0; i < horizon && len(w.periods) > 0; i++ {
		if t = t.Add(time.Minute); w.Open(t) != open {
			return t
		}
	}
	return time.Time{}
}
