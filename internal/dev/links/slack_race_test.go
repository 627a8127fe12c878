//go:build race

package links

// slack multiplies the budgets, because the race detector delays goroutines.
const slack = 5
