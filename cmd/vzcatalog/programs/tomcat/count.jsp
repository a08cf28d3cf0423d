<%@ page session="false" import="java.util.concurrent.atomic.AtomicLong" %>
<%! static final AtomicLong count = new AtomicLong(); %>
<%= request.getMethod().equals("POST") ? count.incrementAndGet() : count.get() %>
