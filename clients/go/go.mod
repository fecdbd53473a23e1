module curfew.example/go

go 1.27.0
