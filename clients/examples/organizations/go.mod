module organizations

go 1.27.0

require curfew.example/go v0.0.0

replace curfew.example/go => ../../go
