package dbhost

// AtTop returns a pattern for driver.Files that matches only entries of the data directory itself. A pattern without a
// slash matches at any depth, so the first character, which must be literal, becomes a class that includes a slash.
func AtTop(pattern string) string { return "[" + pattern[:1] + "/]" + pattern[1:] }
