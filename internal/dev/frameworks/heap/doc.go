// Package heap compares the cache's size estimates with the heap that values of other libraries retain.
//
// The heap belongs to the whole process, so these tests cannot share one with the other framework tests. For example,
// fasthttp retains a stopped server and its handlers for ten seconds, and would release them during a measurement.
package heap
