"""The product's cmdlets as commands of `hvc`: a table of what each takes and returns, and how what is said becomes our
own commands.
"""
