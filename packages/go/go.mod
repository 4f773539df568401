module ottla.test/ottla

go 1.27
