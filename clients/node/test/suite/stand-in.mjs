import "curfew/testing";
