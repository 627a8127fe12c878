package perkey

import "testing"

func TestValue_LivesWhileInUse(t *testing.T) {
	made := 0
	m := New(func() *int { made++; return new(int) })
	first, leaveFirst := m.Enter("k")
	second, leaveSecond := m.Enter("k")
	other, leaveOther := m.Enter("other")
	if first != second || first == other || made != 2 {
		t.Errorf("%d values were created for two keys", made)
	}
	m.Do("k", func(v *int) { *v++ })
	m.Do("nobody's", func(*int) { t.Error("an unused key has a value") })
	m.DoAll(func(v *int) { *v++ })
	if *first != 2 || *other != 1 {
		t.Errorf("got %d and %d, want 2 and 1", *first, *other)
	}
	leaveFirst()
	if again, leave := m.Enter("k"); again != first {
		t.Error("a value was removed while in use")
	} else {
		leave()
	}
	leaveSecond()
	leaveOther()
	if len(m.byKey) != 0 {
		t.Errorf("%d keys are left", len(m.byKey))
	}
	if fresh, leave := m.Enter("k"); fresh == first {
		t.Error("a value outlived its users")
	} else {
		leave()
	}
}
