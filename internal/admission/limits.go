package admission

import "time"

// Costs.
const (
	// Unit is the time of a replica that a cost of 1 stands for: about what it takes to write a key.
	Unit = 10 * time.Microsecond
	// BytesPerUnit is how much a replica sends, logs and stores in a Unit.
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

// The allowance, in units for each Step.
const (
	// Step is the time between two changes of the allowance. Pressure takes about as long to reach the other voters.
	Step = 100 * time.Millisecond
	// AllowanceMin is a twentieth of a replica. A user who needs less never waits for the allowance.
	AllowanceMin = int(Step/Unit) / 20
	// AllowanceMax stands for no limit. It is more than a replica can do, because a request counts twice: with its
	// estimate, and with its measured time.
	AllowanceMax = 2 * int(Step/Unit)
	// Under pressure, the allowance falls by decreasePercent in each step, and reaches its minimum in a second. Otherwise,
	// it grows by increase, and needs eight seconds to return, so that it stays near what the cluster can bear.
	decreasePercent = 30
	increase        = AllowanceMin / 2
	// A user can save the allowance of savedSteps for a burst, and owe that of owedSteps. The latter limits its wait to
	// two seconds, whatever it has done.
	savedSteps = 5
	owedSteps  = 20
)

const (
	// sickAfter is how long the pressure of a voter must outlast the lowest allowance until we blame the voter.
	sickAfter = 10 * time.Second
	// activePeriod is how long a user counts as active after its last request.
	activePeriod = 5 * time.Second
)
