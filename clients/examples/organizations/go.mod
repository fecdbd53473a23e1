module organizations

go 1.25

require curfew.example/go v0.0.0

replace curfew.example/go => ../../go
