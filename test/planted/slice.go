package planted

// Slice divides bugs into slices of at most size, and returns the one that selector selects, its number, and the number
// of slices. Adjacent bugs go to different slices, so sorting them by cost balances the slices.
func Slice[T any](bugs []T, size int, selector uint) (slice []T, number, count int) {
	count = max(1, (len(bugs)+size-1)/size)
	number = int(selector % uint(count))
	for i := number; i < len(bugs); i += count {
		slice = append(slice, bugs[i])
	}
	return slice, number, count
}
