package errtext

import (
	"fmt"
	"slices"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Logger returns a logger that names the partitions in its fields and errors. names must not log, or take a lock that
// is held while logging.
func Logger(log *zap.Logger, names Names) *zap.Logger {
	return log.WithOptions(zap.WrapCore(func(c zapcore.Core) zapcore.Core { return namingCore{c, names} }))
}

type namingCore struct {
	zapcore.Core
	names Names
}

func (c namingCore) With(fields []zapcore.Field) zapcore.Core {
	return namingCore{c.Core.With(c.rewrite(fields)), c.names}
}

func (c namingCore) Check(e zapcore.Entry, checked *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if c.Enabled(e.Level) {
		return checked.AddCore(e, c)
	}
	return checked
}

// Write repeats the check, because the wrapped core may sample entries or have outputs with different levels.
func (c namingCore) Write(e zapcore.Entry, fields []zapcore.Field) error {
	c.Core.Check(e, nil).Write(c.rewrite(fields)...)
	return nil
}

func (c namingCore) rewrite(fields []zapcore.Field) []zapcore.Field {
	fields = slices.Clone(fields)
	for i, f := range fields {
		switch value := f.Interface.(type) {
		case cluster.PartitionID:
			fields[i] = zap.String(f.Key, c.names.Partition(value))
		case error:
			if text := fmt.Sprint(value); f.Type == zapcore.ErrorType && c.names.ReplaceIDs(text) != text {
				fields[i] = zap.String(f.Key, c.names.ReplaceIDs(text))
			}
		case nil:
			if f.Type == zapcore.StringType {
				fields[i].String = c.names.ReplaceIDs(f.String)
			}
		}
	}
	return fields
}
