package admission

import "time"

// Costs.
const (
	// TimePerUnit is the time of a replica that a cost of 1 stands for: about what it takes to write a key.
	TimePerUnit = 10 * time.Microsecond
	// BytesPerUnit is how much a replica sends, logs and stores in TimePerUnit.
	BytesPerUnit = 512
	// rangeCost is for opening a scan.
	rangeCost = 16
	// keyCopies is how often a replica holds a key besides the payload: in the footprint, the conflict index, the unsaved
	// writes, and Badger's tables and their indexes. Large values are stored once.
	keyCopies = 6
	// globalCost is for a command that interferes with everything, and thus makes all users wait.
	globalCost = InFlightCostMax / 4
)

// InFlightCostMax limits the cost that a user has in flight in one lane. It is 40 ms of work that another user may find
// ahead of it, 2 MiB on a link, or 58,000 small writes per second at a round trip of 70 ms.
const InFlightCostMax = 4096

// The allowance, in units for each StepInterval.
const (
	// StepInterval is the time between two changes of the allowance. Pressure takes about as long to reach the other
	// voters.
	StepInterval = 100 * time.Millisecond
	// AllowanceMin is a twentieth of a replica. A user who needs less never waits for the allowance.
	AllowanceMin = int(StepInterval/TimePerUnit) / 20
	// AllowanceMax stands for no limit. It is more than a replica can do, because a request counts twice: with its
	// estimate, and with its measured time.
	AllowanceMax = 2 * int(StepInterval/TimePerUnit)
	// Under pressure, the allowance falls by decreasePercent in each step, and reaches its minimum in a second. Otherwise,
	// it grows by increasePerStep, and needs eight seconds to return, so that it stays near what the cluster can bear.
	decreasePercent = 30
	increasePerStep = AllowanceMin / 2
	// A user can save the allowance of creditStepsMax for a burst, and owe that of debtStepsMax. The latter limits its
	// wait to two seconds, whatever it has done.
	creditStepsMax = 5
	debtStepsMax   = 20
)

const (
	// slowVoterAfter is how long the pressure of a voter must outlast the lowest allowance until we blame the voter.
	slowVoterAfter = 10 * time.Second
	// userActivePeriod is how long a user counts as active after its last request.
	userActivePeriod = 5 * time.Second
)
