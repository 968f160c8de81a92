package admission

import (
	"slices"
	"time"
)

// Allowance is what each restricted user may spend in a StepInterval. Administrators and the service have no limit.
type Allowance struct {
	isRestricted func(user string) bool
	unitsPerStep int
	cause        Cause
	slowVoters   slowVoterDetector
	lastStepAt   time.Duration       // of the last step
	accounts     map[string]*account // of the active users
}

// account is how much time one user may still spend.
type account struct {
	balance      time.Duration // negative for a debt
	isRestricted bool
	activeAt     time.Duration
}

// NewAllowance returns an allowance without a limit.
func NewAllowance(isRestricted func(user string) bool) *Allowance {
	return &Allowance{isRestricted: isRestricted, unitsPerStep: AllowanceMax, accounts: map[string]*account{}}
}

// UnitsPerStep returns the work that each restricted user may cause in a StepInterval, in units of TimePerUnit.
func (a *Allowance) UnitsPerStep() int { return a.unitsPerStep }
func (a *Allowance) Cause() Cause      { return a.cause }

// IsUnlimited reports whether no user is limited. It stays so until there is pressure.
func (a *Allowance) IsUnlimited() bool { return a.unitsPerStep == AllowanceMax }

// HasSeveralUsers reports whether several users are active. If only one is, long turns of the event loop delay nobody
// else.
func (a *Allowance) HasSeveralUsers() bool { return len(a.accounts) > 1 }

// Charge makes a user pay for time that was measured.
func (a *Allowance) Charge(user string, took time.Duration) {
	if user == "" {
		return
	}
	one := a.accounts[user]
	if one == nil {
		one = &account{balance: a.timeGrantedIn(1), isRestricted: a.isRestricted(user)}
		a.accounts[user] = one
	}
	one.activeAt = a.lastStepAt
	if one.isRestricted && a.unitsPerStep < AllowanceMax {
		one.balance = max(one.balance-took, -a.timeGrantedIn(debtStepsMax))
	}
}

func (a *Allowance) chargeEstimate(user string, cost int) {
	a.Charge(user, time.Duration(cost)*TimePerUnit)
}

// timeGrantedIn returns the time that a user is granted in a number of steps.
func (a *Allowance) timeGrantedIn(steps int) time.Duration {
	return time.Duration(steps*a.unitsPerStep) * TimePerUnit
}

// InDebt reports whether the requests of a user must wait.
func (a *Allowance) InDebt(user string) bool {
	if a.unitsPerStep == AllowanceMax {
		return false
	}
	one := a.accounts[user]
	return one != nil && one.balance < 0
}

// Debtors returns the users who are in debt, in ascending order.
func (a *Allowance) Debtors() (users []string) {
	//lint:ordered the result is sorted
	for user := range a.accounts {
		if a.InDebt(user) {
			users = append(users, user)
		}
	}
	slices.Sort(users)
	return users
}

// AdaptAndGrantIfDue adapts the allowance to the pressure of the voters, and pays it out, if that is due. The
// cluster tolerates the loss of f voters. After a long turn, users get the allowance of a single step.
func (a *Allowance) AdaptAndGrantIfDue(now time.Duration, f int, reports func() []PressureReport) (wasDue bool) {
	if now-a.lastStepAt < StepInterval {
		return false
	}
	a.lastStepAt, a.cause = now, a.slowVoters.relevantCause(now, reports(), f, a.unitsPerStep == AllowanceMin)
	if a.cause == NoPressure {
		a.unitsPerStep = min(a.unitsPerStep+increasePerStep, AllowanceMax)
	} else {
		a.unitsPerStep = max(a.unitsPerStep*(100-decreasePercent)/100, AllowanceMin)
	}
	//lint:ordered each entry is handled independently
	for user, one := range a.accounts {
		carriedOver := max(one.balance, -a.timeGrantedIn(debtStepsMax))
		one.balance = min(carriedOver+a.timeGrantedIn(1), a.timeGrantedIn(creditStepsMax))
		one.isRestricted = a.isRestricted(user)
		if !one.isRestricted || a.unitsPerStep == AllowanceMax {
			one.balance = a.timeGrantedIn(1)
		}
		if now-one.activeAt > userActivePeriod && one.balance >= 0 {
			delete(a.accounts, user)
		}
	}
	return true
}
