module holdfast/lab

go 1.21
