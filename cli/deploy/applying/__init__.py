"""Makes the changes that come before and after ``compose up`` updates the services: generates missing passwords,
and stops and starts services.
"""
