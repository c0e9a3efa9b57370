package telemetry

import (
	"fmt"
	"os"
	"strings"
	"sync"
	"syscall"

	"go.uber.org/zap"
	"go.uber.org/zap/buffer"
	"go.uber.org/zap/zapcore"
)

// InJournal reports whether f is connected to systemd's journal, by comparing its device and inode with JOURNAL_STREAM
// (systemd.exec(5)).
func InJournal(f *os.File) bool {
	info, err := f.Stat()
	if err != nil {
		return false
	}
	st, ok := info.Sys().(*syscall.Stat_t)
	return ok && os.Getenv("JOURNAL_STREAM") == fmt.Sprintf("%d:%d", st.Dev, st.Ino)
}

// prioritized prefixes each line with its syslog priority, which the journal parses (sd-daemon(3)).
type prioritized struct{ zapcore.Encoder }

var (
	lines    = buffer.NewPool()
	priority = map[zapcore.Level]string{
		zapcore.DebugLevel: "<7>", zapcore.InfoLevel: "<6>", zapcore.WarnLevel: "<4>", zapcore.ErrorLevel: "<3>",
		zapcore.DPanicLevel: "<2>", zapcore.PanicLevel: "<2>", zapcore.FatalLevel: "<2>",
	}
)

// Clone implements zapcore.Encoder.
func (p prioritized) Clone() zapcore.Encoder { return prioritized{p.Encoder.Clone()} }

// EncodeEntry implements zapcore.Encoder.
func (p prioritized) EncodeEntry(e zapcore.Entry, fields []zapcore.Field) (*buffer.Buffer, error) {
	line, err := p.Encoder.EncodeEntry(e, fields)
	if err != nil {
		return nil, err
	}
	defer line.Free()
	out := lines.Get()
	for part := range strings.Lines(line.String()) { // a stack trace has several lines
		out.AppendString(priority[e.Level])
		out.AppendString(part)
	}
	return out, nil
}

// prioritize registers the prioritized encoders with zap, once.
var prioritize = sync.OnceValue(func() error {
	for name, make := range map[string]func(zapcore.EncoderConfig) zapcore.Encoder{
		"json": zapcore.NewJSONEncoder, "console": zapcore.NewConsoleEncoder,
	} {
		err := zap.RegisterEncoder("journal-"+name, func(c zapcore.EncoderConfig) (zapcore.Encoder, error) {
			return prioritized{make(c)}, nil
		})
		if err != nil {
			return err
		}
	}
	return nil
})
