"""Find files that declare exclusions or a description, but that Fedward does not read.

It keeps a misnamed file from being passed over. The files that Fedward does read have their readers elsewhere in
`datasets`.
"""
