package settings

import (
	"errors"
	"strconv"
	"time"
)

// Nodes reject a verifier that declares a longer period.
const maxAcceptPeriod = 24 * time.Hour

var errAcceptPeriod = errors.New("the time to accept JWTs while stale (CURFEW_ACCEPT_SECONDS or AcceptUntil) " +
	"must be from 1 to 86400 seconds")

// StaleMode specifies what a stale verifier does. The zero value fails closed.
type StaleMode struct {
	Accept bool
	Period time.Duration
}

// acceptSeconds returns zero if the verifier fails closed.
func (s *Settings) acceptSeconds() (int64, error) {
	mode, err := s.staleMode()
	if err != nil || !mode.Accept {
		return 0, err
	}
	if mode.Period < time.Second || mode.Period > maxAcceptPeriod {
		return 0, errAcceptPeriod
	}
	return int64(mode.Period / time.Second), nil
}

func (s *Settings) staleMode() (StaleMode, error) {
	name, period := s.env("CURFEW_STALE"), s.env("CURFEW_ACCEPT_SECONDS")
	switch {
	case s.Stale != nil:
		return *s.Stale, nil
	case name == "accept":
		seconds, err := strconv.ParseUint(period, 10, 32)
		if err != nil {
			return StaleMode{}, errAcceptPeriod
		}
		return StaleMode{true, time.Duration(seconds) * time.Second}, nil
	case name != "" && name != "fail_closed":
		return StaleMode{}, errors.New("CURFEW_STALE must be fail_closed or accept")
	case period != "":
		return StaleMode{}, errors.New("CURFEW_ACCEPT_SECONDS requires CURFEW_STALE=accept")
	}
	return StaleMode{}, nil
}
