package stores

import "github.com/naradctl/naradctl-plane/internal/extension"

var _ extension.ReplacementSource = (*Stores)(nil)

// Replacements implements extension.ReplacementSource. It is meant for this module's packages.
func (s *Stores) Replacements(limit int) (out []extension.Replacement) {
	for _, other := range s.others {
		if st := other.abilities.Replacements; st != nil {
			out = append(out, st.Replacements(limit-len(out))...)
		}
	}
	return out
}

// ForgetReplacement implements extension.ReplacementSource. It is meant for this module's packages.
func (s *Stores) ForgetReplacement(r extension.Replacement) {
	for _, other := range s.others {
		if st := other.abilities.Replacements; st != nil {
			st.ForgetReplacement(r)
		}
	}
}
