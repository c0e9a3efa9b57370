package config

import (
	"reflect"
	"time"

	"github.com/spf13/pflag"
)

// keyAnnotation marks a flag with the key that it sets, because two sections may have keys of the same name.
const keyAnnotation = "naradplane_key"

// AddFlags adds a flag for each key of section, "controller" or "agent", and of the shared sections. The flags'
// defaults are only for the help: Load uses only flags that were set.
func AddFlags(fs *pflag.FlagSet, section string) {
	def := reflect.ValueOf(DefaultConfig())
	for _, k := range keys() {
		if s := k.section(); (s == "controller" || s == "agent") && s != section {
			continue
		}
		name := k.flag()
		switch value := def.FieldByIndex(k.index).Interface().(type) {
		case bool:
			fs.Bool(name, value, k.desc)
		case string:
			fs.String(name, value, k.desc)
		case int:
			fs.Int(name, value, k.desc)
		case Size:
			fs.Var(&value, name, k.desc)
		case time.Duration:
			fs.Duration(name, value, k.desc)
		case []string:
			fs.StringSlice(name, value, k.desc)
		default:
			panic("config: no flag for the type of " + k.name)
		}
		// The flag exists, so this can't fail.
		_ = fs.SetAnnotation(name, keyAnnotation, []string{k.name})
	}
}

// owns reports whether f sets k.
func owns(f *pflag.Flag, k key) bool {
	a := f.Annotations[keyAnnotation]
	return len(a) == 1 && a[0] == k.name
}

// flagTexts returns a set flag's value as texts.
func flagTexts(f *pflag.Flag) []string {
	if s, ok := f.Value.(pflag.SliceValue); ok {
		return s.GetSlice()
	}
	return []string{f.Value.String()}
}
